// Drives a node through OpenWhisk's Go client library with the requests that wsk and wskdeploy make.
// Environment: API_HOST, API_KEY, NAMESPACE. Prints the name of each part that passes and panics on a mismatch.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"reflect"
	"sort"
	"strings"
	"time"

	"github.com/apache/openwhisk-client-go/whisk"
)

type object = map[string]interface{}

var (
	client    *whisk.Client
	namespace = os.Getenv("NAMESPACE")
	private   = false
	// wskdeploy finds a project's entities by this annotation in list responses.
	project = object{"projectName": "demo", "projectHash": "da39a3ee", "projectDeps": []interface{}{}}
	managed = whisk.KeyValueArr{{Key: "whisk-managed", Value: project}}
)

func main() {
	var err error
	client, err = whisk.NewClient(&http.Client{}, &whisk.Config{Host: os.Getenv("API_HOST"), AuthToken: os.Getenv("API_KEY")})
	check(err)
	for _, part := range []struct {
		name string
		run  func()
	}{{"info", info}, {"deploy", deploy}, {"lists", lists}, {"invocations", invocations}, {"rules", rules}, {"undeploy", undeploy}} {
		part.run()
		fmt.Println(part.name)
	}
}

// wsk property get --all, wsk list
func info() {
	build := must(client.Info.Get())
	_, err := time.Parse(time.RFC3339, build.Build)
	check(err)
	equal(build.BuildNo != "" && build.BuildNo != "unknown", true)
	equal(must(client.Namespaces.List()), []whisk.Namespace{{Name: namespace}})
	client.Config.Namespace = "_" // The library clears it to list namespaces.
	equal(len(must(client.Triggers.List(&whisk.TriggerListOptions{}))), 0)
	equal(len(must(client.Rules.List(&whisk.RuleListOptions{}))), 0)
}

// wskdeploy's order. The second pass overwrites every entity, as a repeated deployment does.
func deploy() {
	for _, version := range []string{"0.0.1", "0.0.2"} {
		text := &whisk.Package{Name: "text", Publish: &private, Annotations: managed, Binding: &whisk.Binding{},
			Parameters: whisk.KeyValueArr{{Key: "separator", Value: " "}}}
		equal(must(client.Packages.Insert(text, true)).Version, version)
		csv := &whisk.BindingPackage{Name: "csv", Annotations: managed, Binding: whisk.Binding{Namespace: "_", Name: "text"},
			Parameters: whisk.KeyValueArr{{Key: "separator", Value: ","}}}
		equal(must(client.Packages.Insert(csv, true)).Binding, &whisk.Binding{Namespace: namespace, Name: "text"})

		split := "const main = (p) => p.text ? { words: p.text.split(p.separator) } : { error: 'no text' }"
		order := "def main(args):\n    print('sorting')\n    return {'words': sorted(args['words'])}"
		for _, action := range []*whisk.Action{
			{Name: "text/split", Exec: &whisk.Exec{Kind: "nodejs:default", Code: &split}},
			{Name: "sort words", Exec: &whisk.Exec{Kind: "python:default", Code: &order}},
			{Name: "pipeline", Exec: &whisk.Exec{Kind: "sequence", Components: []string{"/_/csv/split", "/_/sort words"}}},
		} {
			action.Namespace, action.Publish, action.Annotations = "_", &private, managed
			equal(must(client.Actions.Insert(action, true)).Version, version)
		}

		trigger := &whisk.Trigger{Name: "upload", Publish: &private, Annotations: managed,
			Parameters: whisk.KeyValueArr{{Key: "text", Value: "z,y"}}}
		equal(must(client.Triggers.Insert(trigger, true)).Version, version)
		rule := &whisk.Rule{Name: "process", Publish: &private, Annotations: managed, Trigger: "/_/upload", Action: "/_/pipeline"}
		equal(must(client.Rules.Insert(rule, true)).Version, version)
		must(client.Rules.SetState("process", "active"))
	}
	_, _, err := client.Triggers.Insert(&whisk.Trigger{Name: "upload"}, false)
	fails(err, 409, "resource already exists")
}

// wsk list, wskdeploy sync and export
func lists() {
	var found []string
	add := func(path, name string, updated int64, annotations whisk.KeyValueArr) {
		equal(annotations.GetValue("whisk-managed"), project)
		equal(updated > 0, true)
		found = append(found, strings.TrimPrefix(path+"/"+name, namespace+"/"))
	}
	for _, one := range must(client.Packages.List(&whisk.PackageListOptions{})) {
		add(one.Namespace, one.Name, one.Updated, one.Annotations)
	}
	for _, one := range must(client.Actions.List("", &whisk.ActionListOptions{})) {
		add(one.Namespace, one.Name, one.Updated, one.Annotations)
		// wsk asserts the type of this annotation when it prints a list.
		equal(one.Annotations.GetValue("exec").(string), must(client.Actions.Get(found[len(found)-1], false)).Exec.Kind)
	}
	for _, one := range must(client.Triggers.List(&whisk.TriggerListOptions{Limit: 30})) {
		add(one.Namespace, one.Name, one.Updated, one.Annotations)
	}
	for _, one := range must(client.Rules.List(&whisk.RuleListOptions{Limit: 30})) {
		add(one.Namespace, one.Name, one.Updated, one.Annotations)
	}
	sort.Strings(found)
	equal(found, []string{"csv", "pipeline", "process", "sort words", "text", "text/split", "upload"})

	packaged := must(client.Actions.List("text", &whisk.ActionListOptions{}))
	equal([]interface{}{len(packaged), packaged[0].Name}, []interface{}{1, "split"})
	equal(must(client.Packages.Get("csv")).Actions[0].Name, "split")
	equal(must(client.Actions.Get("pipeline", true)).Exec.Components,
		[]string{"/" + namespace + "/csv/split", "/" + namespace + "/sort words"})
}

// wsk action invoke, wsk activation get, logs, result and list
func invocations() {
	equal(must(client.Actions.Invoke("text/split", object{"text": "a b"}, true, true)), words("a", "b"))
	equal(must(client.Actions.Invoke("pipeline", object{"text": "b,a"}, true, true)), words("a", "b"))

	id := must(client.Actions.Invoke("pipeline", object{"text": "d,c"}, false, false)).(object)["activationId"].(string)
	sequence := record(id)
	equal(sequence.Annotations.GetValue("kind"), "sequence")
	equal(*must(client.Activations.Result(id)).Result, words("c", "d"))
	equal(len(sequence.Logs), 2)
	equal(record(sequence.Logs[1]).Cause, id)
	equal(strings.HasSuffix(must(client.Activations.Logs(sequence.Logs[1])).Logs[0], "stdout: sorting"), true)
	equal(must(client.Activations.List(&whisk.ActivationListOptions{Name: "pipeline", Limit: 1}))[0].ActivationID, id)

	_, _, err := client.Actions.Invoke("pipeline", object{}, true, false)
	fails(err, 502, "no text")
	_, _, err = client.Actions.Invoke("missing", object{}, true, false)
	fails(err, 404, "The requested resource does not exist.")
}

// wsk trigger fire and get, wsk rule disable, status and enable
func rules() {
	equal(fire(object{}), words("y", "z"))
	// wsk activation poll decodes trigger records, which have no end or duration.
	fires := must(client.Activations.List(&whisk.ActivationListOptions{Name: "upload", Docs: true}))
	equal([]interface{}{len(fires), fires[0].Success}, []interface{}{1, true})

	must(client.Rules.SetState("process", "inactive"))
	equal(must(client.Rules.Get("process")).Status, "inactive")
	equal(must(client.Triggers.Get("upload")).Rules,
		object{namespace + "/process": object{"status": "inactive", "action": object{"path": namespace, "name": "pipeline"}}})
	ignored, response, err := client.Triggers.Fire("upload", object{})
	check(err)
	equal([]interface{}{response.StatusCode, ignored.ActivationId}, []interface{}{204, ""})

	must(client.Rules.SetState("process", "active"))
	equal(fire(object{"text": "n,m"}), words("m", "n"))
}

// wskdeploy undeploy
func undeploy() {
	_, err := client.Rules.Delete("process")
	check(err)
	equal(len(must(client.Triggers.Delete("upload")).Rules), 0)
	_, _, err = client.Rules.Get("process")
	fails(err, 404, "does not exist")
	for _, name := range []string{"pipeline", "sort words", "text/split"} {
		_, err = client.Actions.Delete(name)
		check(err)
	}
	for _, name := range []string{"text", "csv"} {
		_, err = client.Packages.Delete(name)
		check(err)
	}
}

// fire fires the trigger and returns the result of its only rule's action.
func fire(payload object) interface{} {
	logs := record(must(client.Triggers.Fire("upload", payload)).ActivationId).Logs
	equal(len(logs), 1)
	var outcome struct{ ActivationID string }
	check(json.Unmarshal([]byte(logs[0]), &outcome))
	return *record(outcome.ActivationID).Result
}

// record polls for an activation record, which is stored after the response is sent.
func record(id string) *whisk.Activation {
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		activation, response, err := client.Activations.Get(id)
		if response == nil || response.StatusCode != 404 || time.Now().After(deadline) {
			check(err)
			return activation
		}
	}
}

func words(list ...interface{}) object { return object{"words": list} }

func must[T any](value T, _ *http.Response, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func equal(actual, expected interface{}) {
	if !reflect.DeepEqual(actual, expected) {
		panic(fmt.Sprintf("got %#v, expected %#v", actual, expected))
	}
}

// fails checks the message and the exit code that wsk would report.
func fails(err error, status int, text string) {
	var failure *whisk.WskError
	if !errors.As(err, &failure) || failure.ExitCode != status-256 || !strings.Contains(err.Error(), text) {
		panic(fmt.Sprintf("got %v (%#v), expected status %d and %q", err, err, status, text))
	}
}
