// Manages a built-in feed through OpenWhisk's Go client library with the requests of `wsk trigger`.
// Environment: API_HOST, API_KEY. Prints the result of each step.
package main

import (
	"fmt"
	"net/http"
	"os"
	"strings"

	"github.com/apache/openwhisk-client-go/whisk"
)

type object = map[string]interface{}

const feed = "/whisk.system/alarms/interval"

var client *whisk.Client

func main() {
	var err error
	client, err = whisk.NewClient(&http.Client{}, &whisk.Config{Host: os.Getenv("API_HOST"), AuthToken: os.Getenv("API_KEY")})
	check(err)

	// wsk trigger create, with the rollback after a wrong parameter.
	insertTrigger()
	_, err = lifecycle("CREATE", object{"minutes": -1})
	fmt.Println("refused", err != nil && strings.Contains(err.Error(), "greater than zero"))
	deleteTrigger()
	insertTrigger()
	fmt.Println("create", must(lifecycle("CREATE", object{"minutes": 5}))["status"])

	// wsk trigger update and get.
	fmt.Println("update", must(lifecycle("UPDATE", object{"minutes": 7}))["status"])
	read := must(lifecycle("READ", object{}))
	fmt.Println("read", read["config"].(object)["minutes"], read["status"].(object)["active"])
	deleteTrigger()
}

func insertTrigger() {
	_, _, err := client.Triggers.Insert(&whisk.Trigger{Name: "tick", Annotations: whisk.KeyValueArr{{Key: "feed", Value: feed}}}, false)
	check(err)
}

// wsk trigger delete, which ignores a failure of the feed.
func deleteTrigger() {
	trigger, _, err := client.Triggers.Get("tick")
	check(err)
	if trigger.Annotations.GetValue("feed") == feed {
		_, err = lifecycle("DELETE", object{})
		fmt.Println("delete", err == nil)
	}
	_, _, err = client.Triggers.Delete("tick")
	check(err)
}

func lifecycle(event string, parameters object) (object, error) {
	parameters["lifecycleEvent"], parameters["triggerName"], parameters["authKey"] = event, "/_/tick", client.Config.AuthToken
	client.Config.Namespace = "whisk.system"
	defer func() { client.Config.Namespace = "_" }()
	activation, _, err := client.Actions.Invoke("alarms/interval", parameters, true, false)
	if err != nil {
		return nil, err
	}
	return activation.(object)["response"].(object)["result"].(object), nil
}

func must(result object, err error) object {
	check(err)
	return result
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
