package httpapi

import "testing"

// failOne publishes a message with the key "k" to a new topic, and has the group billing give it up.
func failOne(c caller, topic string) {
	group := "topics/" + topic + "/groups/billing"
	c.ok("PUT topics/"+topic, `{"partitions":1}`)
	c.ok("PUT "+group, `{"settings":{"shared":true}}`)
	c.ok("POST topics/"+topic+"/messages", `{"messages":[{"key":"k","value":"`+topic+`"}]}`)
	c.ok("POST "+group+"/nack?then=dead-letter", c.ok("POST "+group+"/receive?wait_ms=30000", "").receipt())
}

func TestAPI_ReadsSkipACopyForOneGroup(t *testing.T) {
	t.Parallel()
	c := callerOf(t, start(t, map[string]any{}), "")
	failOne(c, "orders")
	c.eventually("GET dead-letters/billing", "dead_letters.#=1")
	c.ok("POST dead-letters/billing/redrive?only_this_group=true", "", "redriven=1")
	for _, route := range []string{"partitions/0/messages", "messages", "find?key=k"} {
		c.ok("GET topics/orders/"+route, "", "messages.#=1", "messages.0.sequence=1")
	}
	c.ok("GET topics/orders/partitions/0/messages?from=2", "", "messages.#=0")
	c.ok("GET topics/orders/partitions/0/messages?from=2&group_copies=true", "", "messages.0.redriven=true")
	c.ok("POST topics/orders/groups/billing/receive?wait_ms=30000", "", "messages.0.sequence=2")
}

func TestAPI_ADeadLetterNeedsTheGrantForItsSourceTopic(t *testing.T) {
	t.Parallel()
	team := func(topic string) grants {
		return grants{"consume": {topic, "$dlq.billing"}, "publish": {topic}, "groups": {"*"}}
	}
	d := start(t, map[string]any{"auth_file": authFile(t, map[string]grants{
		"root": allGrants, "orders": team("orders"), "payroll": team("payroll"),
	})})
	root := callerOf(t, d, "root")
	failOne(root, "payroll")
	root.eventually("GET dead-letters/billing", "dead_letters.#=1")
	failOne(root, "orders")
	root.eventually("GET dead-letters/billing", "dead_letters.#=2")
	const letters = "topics/$dlq.billing/"
	root.ok("PUT "+letters+"groups/audit", `{"settings":{"shared":true}}`)

	for _, user := range []struct{ name, sequence string }{{"orders", "2"}, {"payroll", "1"}} {
		c, own := callerOf(t, d, user.name), "messages.0.sequence="+user.sequence
		c.ok("GET dead-letters/billing", "", "dead_letters.#=1", "dead_letters.0.value="+user.name)
		for _, route := range []string{"partitions/0/messages", "messages", "find?key=k"} {
			c.ok("GET "+letters+route, "", "messages.#=1", own)
		}
		c.ok("POST "+letters+"groups/audit/receive?max=10&wait_ms=30000&lease_ms=600000", "", "messages.#=1", own)
		c.ok("POST dead-letters/billing/redrive?dry_run=true", "", "redriven=1")
		c.ok("POST dead-letters/billing/redrive", "", "redriven=1")
	}
	root.eventually("GET dead-letters/billing", "open=0")
}
