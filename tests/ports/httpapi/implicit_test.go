package httpapi

import (
	"net/http"
	"testing"
)

func TestAPI_AGroupThatReceiveCreatedBecomesTheDeclaredQueue(t *testing.T) {
	t.Parallel()
	api := callerOf(t, start(t, map[string]any{}), "")
	const group = "topics/t/groups/g"
	api.ok("PUT topics/t", `{"partitions":1}`)
	api.ok("POST topics/t/messages", `{"messages":[{"value":"before"}]}`)
	api.ok("POST "+group+"/ack", api.eventually("POST "+group+"/receive", "messages.0.value=before").receipt())

	api.ok("PUT "+group, `{"settings":{"shared":true}}`, "result=existed")
	api.ok("GET "+group, "", "settings.shared=true")
	api.ok("POST topics/t/messages", `{"messages":[{"value":"after"}]}`)
	r := api.eventually("POST "+group+"/receive", "messages.#=1")
	if got := r.get("messages.0.value"); got != "after" {
		t.Errorf("the queue begins with %q", got)
	}
	api.refused("PUT "+group, `{"settings":{"ordered":true}}`, http.StatusConflict, "GROUP_EXISTS_MISMATCH")
}
