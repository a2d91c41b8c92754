// Runs an action's function. `launch_exec/action_loop.rs` describes the protocol.
//
// The build adds this file to the action's package, with a `main` that calls whispServe. Every name has a prefix,
// because even an import conflicts with a declaration of the package.
package main

import (
	whispBufio "bufio"
	whispJSON "encoding/json"
	whispFmt "fmt"
	whispOS "os"
	whispReflect "reflect"
	whispDebug "runtime/debug"
	whispStrings "strings"
)

func whispServe(action interface{}) {
	responses := whispOS.NewFile(3, "responses")
	function := whispReflect.ValueOf(action)
	if signature := function.Type(); signature.NumIn() != 1 || signature.NumOut() != 1 {
		whispFmt.Fprintln(responses, whispFailure("The action must have one parameter and one result", signature))
		return
	}
	whispFmt.Fprintln(responses, `{"ok":true}`)
	requests := whispBufio.NewReader(whispOS.Stdin)
	for {
		line, err := requests.ReadBytes('\n')
		if err != nil {
			return
		}
		whispFmt.Fprintln(responses, whispActivate(function, line))
	}
}

func whispActivate(function whispReflect.Value, line []byte) (response string) {
	defer func() {
		if cause := recover(); cause != nil {
			whispFmt.Fprintf(whispOS.Stderr, "panic: %v\n%s", cause, whispDebug.Stack())
			response = whispFailure("The action panicked", cause)
		}
	}()
	var request map[string]whispJSON.RawMessage
	if err := whispJSON.Unmarshal(line, &request); err != nil {
		return whispFailure("The request cannot be decoded", err)
	}
	for key, value := range request {
		var text string
		if key != "value" && whispJSON.Unmarshal(value, &text) == nil {
			whispOS.Setenv("__OW_"+whispStrings.ToUpper(key), text)
		}
	}
	argument := whispReflect.New(function.Type().In(0))
	if err := whispJSON.Unmarshal(request["value"], argument.Interface()); err != nil {
		return whispFailure("The arguments do not fit the action's parameter", err)
	}
	results := function.Call([]whispReflect.Value{argument.Elem()})
	encoded, err := whispJSON.Marshal(results[0].Interface())
	if err != nil {
		return whispFailure("The result cannot be encoded", err)
	}
	return string(encoded)
}

func whispFailure(message string, cause interface{}) string {
	// A map of strings always has an encoding.
	encoded, _ := whispJSON.Marshal(map[string]string{"error": whispFmt.Sprintf("%s: %v", message, cause)})
	return "!" + string(encoded)
}
