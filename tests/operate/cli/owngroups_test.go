package cli

import (
	"strings"
	"testing"
)

func TestAccess_AUserWithoutGroupsHasOnlyItsOwn(t *testing.T) {
	t.Parallel()
	d := newAuthFile(t, map[string]string{
		"mail": `"publish": ["orders.eu"], "consume": ["orders.eu", "$dlq.mail"]`,
	}).start(t)
	mail := func(command string) string { return run(t, d, 0, "", as("mail", command)...) }
	run(t, d, 0, "", as("root", "groups create billing --topic orders.eu")...)
	mail("groups create mail --topic orders.eu --max-attempts 1")
	mail("pub orders.eu a")
	wantError(t, d, 4, `add "groups": ["mail*", "billing"]`, as("mail", "sub orders.eu --group billing --exit-empty")...)

	wantOutput(t, mail("sub orders.eu --exit-empty"), "a\n")
	mail("sub orders.eu --group mail --exit-empty --exec false")
	waitDLQ(t, d, "orders.eu", "mail", 1)
	if trace := mail("trace orders.eu 0 1"); !strings.Contains(trace, "mail\t") || strings.Contains(trace, "billing") {
		t.Errorf("the trace must show the user's group and no other:\n%s", trace)
	}
	wantOutput(t, mail("dlq redrive mail"), "1\t0\t0\n")
	wantOutput(t, mail("sub orders.eu --group mail --exit-empty"), "a\n")
}
