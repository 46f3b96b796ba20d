package cli

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The user clerk has no grant on salaries, and the user half has its grants in g0 only.
func TestCLI_GrantsNeverMakeAShareLookLikeTheWholeTopic(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	user := func(name, grants string) string {
		return fmt.Sprintf(`{"name":%q,"token_digests":["%x"],%s}`, name, sha256.Sum256([]byte(name)), grants)
	}
	f := site.Prepare(t, site.Options{Groups: 2, Admin: harness.AdminAccess{Token: "root"}})
	for i, half := range []string{`"consume":["*"]`, `"consume":["other"]`} {
		file := filepath.Join(t.TempDir(), "users.json")
		must(os.WriteFile(file, fmt.Appendf(nil, `{"users":[%s,%s,%s]}`,
			user("root", `"admin":["*"]`), user("clerk", `"publish":["orders"]`), user("half", half)), 0o600))
		f.Group(i).Nodes[0].Config["auth_file"] = file
	}
	groups := f.Start().Routes()
	for _, topic := range []string{"orders", "salaries"} {
		_, err := groups.Spread(t.Context(), topic, 1, 1)
		must(err)
	}
	d := groups[0].Broker
	as := func(token string, args ...string) []string { return append(args, "--token", token, "--timeout", "2m") }
	run(t, d, 0, "", as("root", "groups", "create", "billing", "--topic", "salaries")...)

	wantOutput(t, pickColumns(run(t, d, 0, "", as("clerk", "topics", "list")...), 0, 1), "orders 2\n")
	wantOutput(t, run(t, d, 0, "", as("clerk", "groups", "list")...), "")
	for _, command := range [][]string{
		{"dlq", "list", "billing"}, {"topics", "describe", "salaries"}, {"groups", "list", "--topic", "salaries"},
	} {
		wantError(t, d, 4, "grant for topic", as("clerk", command...)...)
	}
	run(t, d, 3, "", as("half", "groups", "list")...)
	run(t, d, 3, "", as("half", "dlq", "list", "billing")...)
}
