package httpapi

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/danielgtaylor/huma/v2"
)

func messagesOf(n int) string {
	return `{"messages":[` + strings.Repeat(`{"value":1},`, n-1) + `{"value":1}]}`
}

var usualPublications = []string{
	`{"messages":[{"value":"v"}]}`,
	"\r\n{ \"partition\": 0,\r\n \"messages\": [ {\"Key\": 7, \"value\": {\"a\": [1, 2]}}, {\"value\": null} ] }\r\n",
	`{"messages":[{"value":"\"\u00e9\ud83d\ude00","headers":{"a":"1","a":"2"},"sequence":4}],"partition":65534}`,
	messagesOf(maxPublishMessages),
}

var otherPublications = []string{
	"", "null", "[]", "{}", `{"messages":[]}`, `{"messages":null}`, `{"messages":[null]}`, `{"messages":[{}]}`,
	`{"messages":{"value":1}}`, `{"messages":[{"value":1}]`, `{"messages":[{"value":1}]}{}`, `{"messages":[{"value":1},]}`,
	`{"messages":[{"value":"\ud800"}]}`, "\ufeff" + messagesOf(1), messagesOf(maxPublishMessages + 1),
	`{"messages":[{"value":1}],"messages":[{"value":2}]}`, `{"messages":[{"value":1}],"delay_ms":1}`,
	`{"messages":[{"value":1}],"partition":65535}`, `{"messages":[{"value":1}],"partition":"1"}`,
	`{"messages":[{"value":1}],"partition":1,"partition":2}`,
}

func TestParsePublication_TakesTheUsualBodiesAndNoFaultyOne(t *testing.T) {
	for _, text := range usualPublications {
		if parsePublication("application/json; charset=utf-8", []byte(text)) == nil {
			t.Errorf("%.100q was left to huma", text)
		}
		if parsePublication("text/plain", []byte(text)) != nil {
			t.Errorf("%.100q was taken as plain text", text)
		}
	}
	for _, text := range otherPublications {
		if parsePublication("", []byte(text)) != nil {
			t.Errorf("%.100q was taken", text)
		}
	}
}

func TestParsePublication_HasTheLimitsOfTheSchema(t *testing.T) {
	messages, partition := reflect.TypeFor[publishRequest]().Field(0), reflect.TypeFor[publishRequest]().Field(1)
	if messages.Tag.Get("maxItems") != strconv.Itoa(maxPublishMessages) ||
		partition.Tag.Get("maximum") != strconv.Itoa(maxPartition) {
		t.Errorf("the tags are %s and %s", messages.Tag, partition.Tag)
	}
}

func FuzzParsePublication_AgreesWithHuma(f *testing.F) {
	for _, text := range append(usualPublications, otherPublications...) {
		f.Add(text)
	}
	validator := huma.NewModelValidator()
	f.Fuzz(func(t *testing.T, text string) {
		got := parsePublication("", []byte(text))
		var parsed any
		if got == nil || (json.Valid([]byte(text)) && json.Unmarshal([]byte(text), &parsed) != nil) { // as for 1e999
			return
		}
		var request publishRequest
		if err := json.Unmarshal([]byte(text), &request); err != nil {
			t.Fatal(err)
		}
		if errs := validator.Validate(reflect.TypeOf(request), parsed); errs != nil {
			t.Fatal(errs)
		}
		if refusal := checkFields([]byte(text), nil); refusal != nil {
			t.Fatal(refusal)
		}
		if want, err := request.decode(); err != nil || fmt.Sprint(got.messages) != fmt.Sprint(want.messages) ||
			!reflect.DeepEqual(got.partition, want.partition) {
			t.Fatalf("got %+v, want %+v, %v", got, want, err)
		}
	})
}

func TestCountValues_SkipsStrings(t *testing.T) {
	for text, want := range map[string]int{
		``: 0, `"`: 0, `["",""]`: 2, `{"a":",[{"}`: 1, `["\",",1]`: 2, `["\\",1,"\\\",",2]`: 4, `[1,"a,b`: 2,
	} {
		if got := countValues([]byte(text)); got != want {
			t.Errorf("%s has %d values, want %d", text, got, want)
		}
	}
}
