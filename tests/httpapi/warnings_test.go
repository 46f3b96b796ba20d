package httpapi

import (
	"strings"
	"testing"
)

func TestRedrive_WarnsIfADeadLetterOvertakesAnother(t *testing.T) {
	t.Parallel()
	api := callerOf(t, startWithKafka(t, nil), "")
	api.ok("PUT topics/t", `{"partitions":1}`)
	api.ok("PUT topics/t/groups/g", `{"settings":{"shared":true}}`)
	for range 2 {
		api.ok("POST topics/t/messages", `{"messages":[{"key":"k","value":"v"}]}`)
		received := api.eventually("POST topics/t/groups/g/receive?lease_ms=600000", "messages.#=1")
		api.ok("POST topics/t/groups/g/nack?then=dead-letter", received.receipt())
	}
	api.eventually("GET dead-letters/g", "open=2", "dead_letters.#=2")
	api.ok("POST dead-letters/g/redrive?dry_run", "", "redriven=2", "warnings=")
	for _, query := range []string{"sequence=2&dry_run", "sequence=2"} {
		r := api.ok("POST dead-letters/g/redrive?"+query, "", "redriven=1", "warnings.#=1")
		if !strings.Contains(r.get("warnings.0"), "dead letter 2 overtakes dead letter 1") {
			t.Errorf("%s: got %s", query, r.body)
		}
	}
}
