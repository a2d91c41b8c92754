// Runs an action's function. `launch_exec/action_loop.rs` describes the protocol.
//
// The build adds this file to the action's package, with a `main` that calls whispServe. Every name has a prefix,
// because even an import conflicts with a declaration of the package.
package main

import (
	whispBufio "bufio"
	whispContext "context"
	whispJSON "encoding/json"
	whispErrors "errors"
	whispFmt "fmt"
	whispOS "os"
	whispPath "path"
	whispReflect "reflect"
	whispRuntime "runtime"
	whispDebug "runtime/debug"
	whispStrconv "strconv"
	whispStrings "strings"
	whispTime "time"
)

const (
	whispMaxNested  = 8
	whispMaxMessage = 300
	whispMaxFrames  = 64
)

// The keys of a context in DigitalOcean Functions, and the variables that have their values.
var whispContextKeys = map[string]string{
	"activation_id":    "__OW_ACTIVATION_ID",
	"api_host":         "__OW_API_HOST",
	"api_key":          "__OW_API_KEY",
	"function_name":    "__OW_ACTION_NAME",
	"function_version": "__OW_ACTION_VERSION",
	"namespace":        "__OW_NAMESPACE",
	"request_id":       "__OW_TRANSACTION_ID",
}

// A `func(context.Context, Event) (Result, error)`, of which each part is optional.
type whispFunction struct {
	whispReflect.Value
	hasContext, hasEvent, hasResult, hasError bool
}

func whispInspect(action interface{}) (function whispFunction, isValid bool) {
	function.Value = whispReflect.ValueOf(action)
	signature := function.Type()
	events, results := signature.NumIn(), signature.NumOut()
	if events > 0 && signature.In(0) == whispReflect.TypeOf((*whispContext.Context)(nil)).Elem() {
		function.hasContext = true
		events--
	}
	// The package may have its own declaration of `error`.
	if results > 0 && signature.Out(results-1).String() == "error" {
		function.hasError = true
		results--
	}
	function.hasEvent, function.hasResult = events > 0, results > 0
	return function, events <= 1 && results <= 1
}

func whispServe(action interface{}) {
	responses := whispOS.NewFile(3, "responses")
	function, isValid := whispInspect(action)
	if !isValid {
		problem := "The action must be a func(context.Context, Event) (Result, error), or omit some of these"
		whispFmt.Fprintln(responses, whispFailure(problem, function.Type()))
		return
	}
	whispFmt.Fprintln(responses, `{"ok":true,"marksExceptions":true,"echoesEmptyLines":true}`)
	requests := whispBufio.NewReader(whispOS.Stdin)
	for {
		line, err := requests.ReadBytes('\n')
		if err != nil {
			return
		}
		if len(line) == 1 {
			whispFmt.Fprintln(responses)
			continue
		}
		whispFmt.Fprintln(responses, whispActivate(function, line))
	}
}

func whispActivate(function whispFunction, line []byte) (response string) {
	defer func() {
		if cause := recover(); cause != nil {
			whispFmt.Fprintf(whispOS.Stderr, "panic: %v\n%s", cause, whispDebug.Stack())
			message := whispFmt.Sprintf("The action panicked: %v", cause)
			response = whispReport(message, whispCause("panic", cause, whispPanicPlace()))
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
	var arguments []whispReflect.Value
	if function.hasContext {
		context, cancel := whispNewContext()
		defer cancel()
		arguments = append(arguments, whispReflect.ValueOf(context))
	}
	if function.hasEvent {
		event := whispReflect.New(function.Type().In(len(arguments)))
		if err := whispJSON.Unmarshal(request["value"], event.Interface()); err != nil {
			return whispFailure("The arguments do not fit the action's parameter", err)
		}
		arguments = append(arguments, event.Elem())
	}
	encoded, err := whispJSON.Marshal(whispResult(function, function.Call(arguments)))
	if err != nil {
		return whispFailure("The result cannot be encoded", err)
	}
	return string(encoded)
}

func whispNewContext() (whispContext.Context, whispContext.CancelFunc) {
	context := whispContext.Background()
	for key, variable := range whispContextKeys {
		context = whispContext.WithValue(context, key, whispOS.Getenv(variable))
	}
	// The node always sends a number.
	deadline, _ := whispStrconv.ParseInt(whispOS.Getenv("__OW_DEADLINE"), 10, 64)
	return whispContext.WithDeadline(context, whispTime.UnixMilli(deadline))
}

func whispResult(function whispFunction, returned []whispReflect.Value) interface{} {
	if last := len(returned) - 1; function.hasError && !returned[last].IsNil() {
		// The node masks the error and removes the mark, which sorts first.
		failure := returned[last].Interface()
		cause := whispCause(whispKind(failure), failure, "")
		return map[string]interface{}{"__whisp_exception": cause, "error": whispFmt.Sprint(failure)}
	}
	if !function.hasResult {
		return struct{}{}
	}
	result := returned[0]
	isNillable := result.Kind() == whispReflect.Ptr || result.Kind() == whispReflect.Map || result.Kind() == whispReflect.Interface
	if function.hasError && isNillable && result.IsNil() {
		return struct{}{}
	}
	return result.Interface()
}

func whispFailure(message string, reason interface{}) string {
	return whispReport(whispFmt.Sprintf("%s: %v", message, reason), "")
}

func whispReport(message, cause string) string {
	// Strings always have an encoding.
	encoded, _ := whispJSON.Marshal(struct {
		Error string `json:"error"`
		Cause string `json:"cause,omitempty"`
	}{message, cause})
	return "!" + string(encoded)
}

// The message of an error usually includes those of the errors that it wraps. This adds the others.
func whispCause(kind string, failure interface{}, place string) string {
	cause := kind + ": " + whispShorten(failure) + place
	wrapper, isError := failure.(interface{ Error() string })
	for depth := 0; isError && depth < whispMaxNested; depth++ {
		wrapper = whispErrors.Unwrap(wrapper)
		isError = wrapper != nil
		if isError && !whispStrings.Contains(cause, whispShorten(wrapper)) {
			cause += "; caused by " + whispKind(wrapper) + ": " + whispShorten(wrapper)
		}
	}
	return cause
}

// The types of `errors.New` and `fmt.Errorf` tell nothing.
func whispKind(failure interface{}) string {
	kind := whispStrings.TrimPrefix(whispFmt.Sprintf("%T", failure), "*")
	if whispStrings.HasPrefix(kind, "errors.") || whispStrings.HasPrefix(kind, "fmt.") {
		return "error"
	}
	return kind
}

func whispShorten(failure interface{}) string {
	message, characters := whispFmt.Sprint(failure), 0
	for offset := range message {
		if characters++; characters > whispMaxMessage {
			return message[:offset] + "…"
		}
	}
	return message
}

// The innermost frame of the action's package. Call it while a panic is being recovered.
func whispPanicPlace() string {
	var counters [whispMaxFrames]uintptr
	frames := whispRuntime.CallersFrames(counters[:whispRuntime.Callers(0, counters[:])])
	for frame, more := frames.Next(); more; frame, more = frames.Next() {
		if whispStrings.HasPrefix(frame.Function, "main.") && !whispStrings.HasPrefix(frame.Function, "main.whisp") {
			return whispFmt.Sprintf(" (%s, line %d)", whispPath.Base(frame.File), frame.Line)
		}
	}
	return ""
}
