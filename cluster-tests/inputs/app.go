// A server for the tests of apps in images.
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
	"time"
)

func main() {
	if os.Getenv("START") == "fail" {
		log.Fatal("cannot reach the database")
	}
	if port := os.Getenv("FIXED_PORT"); port != "" {
		os.Setenv("PORT", port)
	}
	if port := os.Getenv("PRIVATE_PORT"); port != "" {
		go http.ListenAndServe(":"+port, http.NotFoundHandler())
		time.Sleep(3 * time.Second)
	}
	http.HandleFunc("/crash", func(http.ResponseWriter, *http.Request) { os.Exit(4) })
	http.HandleFunc("/", func(response http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(response, "%s on %s", os.Getenv("GREETING"), os.Getenv("PORT"))
	})
	log.Fatal(http.ListenAndServe(":"+os.Getenv("PORT"), nil))
}
