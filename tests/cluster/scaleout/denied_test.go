//go:build interop

package scaleout

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// A denial is a command of mortarctl with what it needs. In args, G0 to G3 are the addresses of the replica groups.
// All but g3 are registered. g0 is the home and holds the topic t, and g2 is a secondary.
type denial struct {
	command, args string
	// writes says that it changes etcd, and logsIn that it contacts a replica group itself.
	writes, logsIn bool
}

var denials = []denial{
	{"groups add", "g3 --server G3", true, true},
	{"groups join-kafka", "g1", true, true},
	{"groups list", "", false, false},
	{"groups remove", "g1", true, false},
	{"groups set-home", "g0", false, true}, // g0 is the home already
	{"groups update", "g1 --server G1,G1", true, true},
	{"status", "", false, false},
	{"topics create", "new", true, false},
	{"topics delete", "t", true, false},
	{"topics extend", "t g2", true, false},
	{"topics list", "", false, false},
}

func TestInteropScaleOut_DeniedCommandsNameThePermissionAndFail(t *testing.T) {
	t.Parallel()
	checkEveryCommandIsDenied(t)
	dir, etcd := t.TempDir(), newEtcd(t)
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		harness.Check(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	etcd.Flags = []string{"--bcrypt-cost", "4"}
	addEtcdUsers(t, startEtcd(t, etcd))
	f := site.Start(t, site.Options{Groups: 4, Kafka: true, Config: site.Config{
		"home_token_file":    file("home", strings.Repeat("h", 32)),
		"auth_token_digests": []string{fmt.Sprintf("%x", sha256.Sum256([]byte("root")))},
		"auth_file": file("users.json", fmt.Sprintf(`{"users": [{"name": "owner", "token_digests": ["%x"],
			"publish": ["*"], "consume": ["*"], "admin": ["t", "new"]}]}`, sha256.Sum256([]byte("owner")))),
	}, Admin: harness.AdminAccess{Token: "root"}})
	addrs := strings.NewReplacer(
		"G0", f.Group(0).Addrs(), "G1", f.Group(1).Addrs(), "G2", f.Group(2).Addrs(), "G3", f.Group(3).Addrs())
	as := func(etcdUser, token string) ctl {
		return ctl{t, []string{"--etcd", etcd.Addr(), "--etcd-user", etcdUser, "--timeout", await.Limit.String(),
			"--etcd-password-file", file(etcdUser+token+".password", "password"),
			"--token-file", file(etcdUser+token+".token", token)}}
	}
	root := as("root", "root")
	controller := root.controller()
	for _, line := range []string{
		"groups add g0 --server G0", "groups add g1 --server G1", "groups add g2 --server G2",
		"groups set-home g0", "groups join-kafka g2", "topics create t --groups g0",
	} {
		root.do(addrs.Replace(line))
	}

	const noAccess, noGrant = "permission denied", `user "owner" needs an "admin" grant for "*"`
	stranger, reader, owner := as("stranger", "root"), as("reader", "root"), as("root", "owner")
	for _, d := range denials {
		wantDenied := func(c ctl, cause string) {
			line := d.command + " " + addrs.Replace(d.args)
			if out, code := c.try(line); code != 4 || !strings.Contains(out, cause) {
				t.Errorf("%s: exit code %d, want 4 and %q: %s", line, code, cause, out)
			}
		}
		wantDenied(stranger, noAccess)
		if d.writes {
			wantDenied(reader, noAccess)
		}
		if d.logsIn {
			wantDenied(owner, noGrant)
		}
	}

	// A controller keeps running, because a permission can be granted at any time.
	controller.Kill()
	awaitLog(t, stranger.controller(), noAccess)
	awaitLog(t, owner.controller(), "ACCESS_DENIED")
	root.want("status", 5, noGrant)
}

// checkEveryCommandIsDenied compares the table with the reference, which TestReferenceMortarctl generates.
func checkEveryCommandIsDenied(t *testing.T) {
	reference, err := os.ReadFile(filepath.Join(doctest.Root(t), "docs/reference/mortarctl.md"))
	harness.Check(t, err)
	commands := regexp.MustCompile("(?m)^[|] `mortarctl (.+?)`").FindAllStringSubmatch(string(reference), -1)
	if len(commands) == 0 {
		t.Fatal("the reference lists no commands")
	}
	for _, m := range commands {
		if m[1] != "run" && !slices.ContainsFunc(denials, func(d denial) bool { return d.command == m[1] }) {
			t.Errorf("add %q to denials", m[1])
		}
	}
}

// addEtcdUsers adds root, a reader of the deployment's keys, and a stranger who may do nothing.
func addEtcdUsers(t *testing.T, etcd *site.Etcd) {
	ctx, admin := site.Context(t), etcdClient(t, etcd, nil)
	ok := func(_ any, err error) { t.Helper(); harness.Check(t, err) }
	for _, name := range []string{"root", "reader", "stranger"} {
		ok(admin.RoleAdd(ctx, name))
		ok(admin.UserAdd(ctx, name, "password"))
		ok(admin.UserGrantRole(ctx, name, name))
	}
	const prefix, read = "/mortarmq/", clientv3.PermissionType(clientv3.PermRead)
	ok(admin.RoleGrantPermission(ctx, "reader", prefix, clientv3.GetPrefixRangeEnd(prefix), read))
	ok(admin.AuthEnable(ctx))
}

func awaitLog(t *testing.T, p *site.Process, text string) {
	t.Helper()
	await.True(t, "the controller logs "+text, func() bool { return strings.Contains(p.Log(), text) })
}
