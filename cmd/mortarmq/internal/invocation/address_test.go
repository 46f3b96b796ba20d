package invocation

import (
	"cmp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestAdmin_APortCanBeLeftOut(t *testing.T) {
	for given, want := range map[string]string{
		"node-1": "node-1:7190", "node-1:8000": "node-1:8000", "http://node-1/": "node-1:7190", "::1": "[::1]:7190",
	} {
		inv := Invocation{Admin: given}
		if hosts, err := inv.AdminHosts(); err != nil || len(hosts) != 1 || hosts[0] != want {
			t.Errorf("%s is %v, %v, want %s", given, hosts, err, want)
		}
	}
}

// Without --admin the broker's own admin port is asked, not that of another one on this machine.
func TestAdmin_BelongsToTheServer(t *testing.T) {
	for server, want := range map[string]string{
		"": "127.0.0.1:7190", "localhost": "127.0.0.1:7190", "127.0.0.1:17188,127.0.0.1:17198": "127.0.0.1:17190 127.0.0.1:17200",
		"192.0.2.7": "192.0.2.7:7190", "[::1]:9000": "127.0.0.1:9002",
	} {
		inv := &Invocation{Server: cmp.Or(server, defaultServer)}
		if got, err := inv.AdminHosts(); err != nil || strings.Join(got, " ") != want {
			t.Errorf("--server %q: %v, %v; want %s", server, got, err, want)
		}
	}
}

// The variables belong together: a broker that is named on the command line has another admin port than theirs.
func TestAdmin_TheVariableIsNotForAServerOnTheCommandLine(t *testing.T) {
	t.Setenv(EnvServer, "127.0.0.1:1000")
	t.Setenv(EnvAdmin, "127.0.0.1:1002")
	for args, want := range map[string]string{
		"": "127.0.0.1:1002", "--server 127.0.0.1:2000": "127.0.0.1:2002", "--server 127.0.0.1:2000 --admin 127.0.0.1:3000": "127.0.0.1:3000",
	} {
		inv, root := &Invocation{}, new(cobra.Command)
		inv.AddFlags(root)
		if err := root.ParseFlags(strings.Fields(args)); err != nil {
			t.Fatal(err)
		}
		if got, err := inv.AdminHosts(); err != nil || strings.Join(got, " ") != want {
			t.Errorf("%q: %v, %v; want %s", args, got, err, want)
		}
	}
}
