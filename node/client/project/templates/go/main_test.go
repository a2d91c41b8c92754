package main

import (
	"net/http/httptest"
	"strings"
	"testing"
)

func TestGreetsTheCallerByName(t *testing.T) {
	t.Setenv("SALUTATION", "Hello")
	response := httptest.NewRecorder()
	greet(response, httptest.NewRequest("GET", "/?name=Ada", nil))
	got, want := strings.TrimSpace(response.Body.String()), `{"greeting":"Hello, Ada!"}`
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
