// The requests of `wsk api` and wskdeploy's `apis`, through OpenWhisk's Go client library. APIs are managed through one
// node and called on another. Actions must return their arguments. Environment: API_HOST, OTHER_HOST, API_KEY, NAMESPACE.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"reflect"
	"strings"

	"github.com/apache/openwhisk-client-go/whisk"
)

var (
	client    *whisk.Client
	host      = os.Getenv("API_HOST")
	namespace = os.Getenv("NAMESPACE")
)

func main() {
	var err error
	client, err = whisk.NewClient(&http.Client{}, &whisk.Config{Host: host, AuthToken: os.Getenv("API_KEY")})
	check(err)
	for _, part := range []struct {
		name string
		run  func()
	}{{"create", create}, {"list", list}, {"reimport", reimport}, {"remove", remove}} {
		part.run()
		fmt.Println(part.name)
	}
}

// wsk api create, and each verb of a wskdeploy manifest. `wsk --web-secure true` makes a numeric secret.
func create() {
	code, secret := "echo", int64(9007199254740991)
	annotations := whisk.KeyValueArr{{Key: "web-export", Value: true}, {Key: "require-whisk-auth", Value: secret}}
	must(client.Actions.Insert(&whisk.Action{Name: "club member@1", Namespace: "_", Annotations: annotations,
		Exec: &whisk.Exec{Kind: "nodejs:20", Code: &code}}, true))
	for _, verb := range []string{"GET", "DELETE"} {
		api := &whisk.Api{Namespace: "_", ApiName: "Club", GatewayBasePath: "/club", GatewayRelPath: "/members/{id}",
			GatewayMethod: verb, Id: "API:_:/club",
			PathParameters: []whisk.ApiParameter{{Name: "id", In: "path", Required: true, Type: "string"}},
			Action: &whisk.ApiAction{Name: "club member@1", Namespace: "_", BackendMethod: verb, SecureKey: secret,
				BackendUrl: "https://" + host + "/api/v1/web/_/default/club member@1.http", Auth: client.Config.AuthToken}}
		equal(insert(api).BaseUrl, "https://"+host+"/api/"+namespace+"/club")
	}
	equal(call("/club/members/7?body=Ada"), "200 Ada")
}

// wsk api list. The library rejects a list in which any operation lacks a member that it knows.
func list() {
	insert(&whisk.Api{Namespace: "_", Swagger: `{"basePath": "/minimal", "info": {"version": 1},
		"paths": {"/": {"get": {"x-openwhisk": {"url": "/api/v1/web/_/default/later.json"}}}}}`})
	apis := must(client.Apis.List(&whisk.ApiListRequestOptions{ApiOptions: options(""), Limit: 30})).Apis
	equal(len(apis), 2)
	equal(apis[0].ApiValue.Swagger.Paths["/members/{id}"].Delete.XOpenWhisk.ActionName, "club member@1")
	equal(apis[1].ApiValue.Swagger.Paths["/"].Get.XOpenWhisk.ActionName, "later")
}

// wsk api get, whose output keeps only the members that the library knows, then wsk api create --config-file.
func reimport() {
	club := options("Club")
	swagger := must(client.Apis.Get(&whisk.ApiGetRequest{}, (*whisk.ApiGetRequestOptions)(&club))).Apis[0].ApiValue.Swagger
	file, err := json.MarshalIndent(swagger, "", "    ")
	check(err)
	check(erase(club))
	equal(strings.HasPrefix(call("/club/members/7"), "404"), true)
	insert(&whisk.Api{Namespace: "_", Swagger: string(file)})
	equal(call("/club/members/7?body=Grace"), "200 Grace")
}

// wskdeploy undeploy deletes each verb, and wsk api delete a base path.
func remove() {
	for _, verb := range []string{"GET", "DELETE"} {
		operation := options("/club")
		operation.ApiRelPath, operation.ApiVerb = "/members/{id}", verb
		check(erase(operation))
	}
	check(erase(options("/minimal")))
	equal(strings.Contains(erase(options("/club")).Error(), "API '/club' does not exist."), true)
}

func options(basePath string) whisk.ApiOptions {
	uuid, _, _ := strings.Cut(client.Config.AuthToken, ":")
	return whisk.ApiOptions{ApiBasePath: basePath, SpaceGuid: uuid, AccessToken: "DUMMY TOKEN"}
}

func insert(api *whisk.Api) *whisk.ApiCreateResponse {
	settings := whisk.ApiCreateRequestOptions(options(""))
	settings.ResponseType = "http"
	return must(client.Apis.Insert(&whisk.ApiCreateRequest{ApiDoc: api}, &settings, false))
}

func erase(what whisk.ApiOptions) error {
	_, err := client.Apis.Delete(&whisk.ApiDeleteRequest{}, (*whisk.ApiDeleteRequestOptions)(&what))
	return err
}

// call returns the status and the body.
func call(path string) string {
	response, err := http.Get("https://" + os.Getenv("OTHER_HOST") + "/api/" + namespace + path)
	check(err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	check(err)
	return fmt.Sprint(response.StatusCode, " ", string(body))
}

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
