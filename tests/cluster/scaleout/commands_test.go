//go:build interop

package scaleout

import (
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestInteropScaleOut_Commands(t *testing.T) {
	t.Parallel()
	ctx, etcd, groups := t.Context(), startEtcd(t, newEtcd(t)), site.Start(t, site.Options{Groups: 3}).Routes()
	ctl := ctl{t, []string{"--etcd", etcd.Addr()}}
	ctl.want("status", 5, "no controller is running")
	first := ctl.controller()
	ctl.add(groups[:2]...)
	ctl.want("groups add g0 --server "+groups[0].Addr(), 0, "existed")
	ctl.want("groups add other --server "+groups[0].Addr(), 4, "already registered")
	ctl.want("groups add mixed --server "+groups[2].Addr()+","+groups[0].Addr(), 4, "mixes clusters")
	ctl.want("groups update g0 --server "+groups[2].Addr(), 4, "--restored")
	ctl.want("groups update g0 --restored --server "+groups[2].Addr(), 4, "still answers")

	c0, c1 := site.Dial(t, groups[0].Addr()), site.Dial(t, groups[1].Addr())
	_, err := c1.Declare(ctx, "taken", client.DeclareOptions{})
	harness.Check(t, err)
	ctl.want("topics create taken --groups g0,g1", 4, "plain topic")
	_, err = c0.Declare(ctx, "taken", client.DeclareOptions{}) // the rollback has freed the name
	harness.Check(t, err)
	ctl.want("topics list", 0, "taken\tfailed")
	ctl.do("topics delete taken")
	ctl.wantUnlisted("topics", "taken")
	_, err = c1.Lookup(ctx, "taken")
	harness.Check(t, err)

	ctl.controller()
	harness.Check(t, first.Stop(syscall.SIGTERM))
	ctl.want(`topics create t --groups g0,g1 --partitions 3 --settings {"index":true} --json`, 0, `"partitions":3`)
	ctl.want("topics create t --partitions 4", 4, "created with 3 partitions")
	harness.Check(t, c0.UpdateTopic(ctx, "t", []byte(`{"retention_ms":86400000}`)))
	ctl.add(groups[2])
	ctl.do("groups remove g2")
	ctl.wantUnlisted("groups", "g2")
	ctl.add(groups[2])
	_, err = c0.DeclareGroup(ctx, "t", "stopped", client.GroupOptions{MaxMembers: 7})
	harness.Check(t, err)
	ctl.want("topics extend t g2", 0, "5\tg0:2,g1:1,g2:2")
	share, err := c0.ShareClient(groups[2].Share(2))
	harness.Check(t, err)
	settings, err := share.TopicSettings(ctx, "t")
	harness.Check(t, err)
	if !strings.Contains(string(settings), `"retention_ms":86400000`) ||
		!strings.Contains(string(settings), `"index":true`) {
		t.Errorf("the new share has the settings %s", settings)
	}
	created, err := share.DeclareGroup(ctx, "t", "stopped", client.GroupOptions{MaxMembers: 7}) // other settings would be a mismatch
	harness.Check(t, err)
	if created {
		t.Error("the new share lacked the consumer group")
	}
	ctl.want("groups list", 0, "g2\tup\t1\t2\t"+groups[2].Addr())
	ctl.want("groups remove g2", 4, "holds shares")
	ctl.do("topics delete t")
	ctl.want("topics delete t", 0, "not_found")
	await.True(t, "the name is free", func() bool {
		_, err := site.Dial(t, groups[0].Addr()).Route(ctx, "t")
		return errors.Is(err, client.ErrNotSpread)
	})
}

func etcdClient(t *testing.T, e *site.Etcd, secure *tls.Config) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{e.Addr()}, TLS: secure, Logger: zap.NewNop()})
	harness.Check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func TestInteropScaleOut_WithTLSAndCredentials(t *testing.T) {
	t.Parallel()
	ctx, dir, ca, etcd := t.Context(), t.TempDir(), testca.New(t), newEtcd(t)
	broker := site.Prepare(t, site.Options{})
	brokerAddr := broker.Addrs()
	host := func(addr string) string { h, _, _ := net.SplitHostPort(addr); return h }
	cert, key := ca.Issue("server", host(etcd.Addr()))
	brokerCA := testca.New(t)
	brokerCert, brokerKey := brokerCA.Issue("broker", host(brokerAddr))
	etcd.URL = "https://" + etcd.Addr()
	etcd.Flags = []string{
		"--cert-file", cert, "--key-file", key, "--client-cert-auth", "--trusted-ca-file", ca.File,
		"--bcrypt-cost", "4",
	}
	startEtcd(t, etcd)
	maps.Copy(broker.Nodes[0].Config, site.Config{
		"tls_cert_file": brokerCert, "tls_key_file": brokerKey, "tls_client_ca_file": brokerCA.File,
		"auth_token_digests": []string{fmt.Sprintf("%x", sha256.Sum256([]byte("token")))},
	})
	broker.Start()

	admin := etcdClient(t, etcd, &tls.Config{RootCAs: ca.Pool, Certificates: []tls.Certificate{ca.Pair("admin")}})
	ok := func(_ any, err error) { t.Helper(); harness.Check(t, err) }
	for user, role := range map[string]string{"root": "root", "ctl": "mortarmq"} {
		ok(admin.RoleAdd(ctx, role))
		ok(admin.UserAdd(ctx, user, "password"))
		ok(admin.UserGrantRole(ctx, user, role))
	}
	ok(admin.RoleGrantPermission(ctx, "mortarmq", "/mortarmq/", clientv3.GetPrefixRangeEnd("/mortarmq/"), clientv3.PermissionType(clientv3.PermReadWrite)))
	ok(admin.AuthEnable(ctx))

	secret := func(text string) string {
		path := filepath.Join(dir, text)
		harness.Check(t, os.WriteFile(path, []byte(text+"\n"), 0o600))
		return path
	}
	ctl := ctl{t, []string{"--etcd", "https://" + etcd.Addr(), "--etcd-tls-ca", ca.File, "--etcd-tls-cert",
		cert, "--etcd-tls-key", key,
		"--etcd-user", "ctl", "--etcd-password-file", secret("password"), "--token-file", secret("token"),
		"--tls-ca", brokerCA.File, "--tls-cert", brokerCert, "--tls-key", brokerKey}}
	ctl.controller()
	ctl.do("groups add g --server " + brokerAddr)
	ctl.want("topics create t", 0, "g:4")

	ctl.want("status --etcd-password-file "+secret("wrong"), 4, "--etcd-user")
	ctl.want("status --etcd-prefix /other/", 4, "permission denied")
	ctl.want("status --timeout 1s --etcd-tls-ca "+testca.New(t).File, 3, "certificate")
	ctl.want("groups add g --server "+brokerAddr+" --token-file "+secret("wrong"), 4, "AUTH_FAILED")

	// The running controller follows the broker to a new CA and token.
	broker.Stop(0)
	next := testca.New(t)
	newCert, newKey := next.Issue("broker", host(brokerAddr))
	next.Replace(brokerCA.File, next.File)
	next.Replace(brokerCert, newCert)
	next.Replace(brokerKey, newKey)
	next.Replace(filepath.Join(dir, "token"), secret("next"))
	broker.Nodes[0].Config["auth_token_digests"] = []string{fmt.Sprintf("%x", sha256.Sum256([]byte("next")))}
	broker.Restart(0)
	ctl.want("topics create renewed --groups g", 0, "g:4")
}

func TestInteropScaleOut_ClusterDev(t *testing.T) {
	t.Parallel()
	etcd, err := exec.LookPath("etcd")
	harness.Check(t, err)
	site.Program(t, "mortard") // cluster dev looks for both programs beside mortarmq
	bin := filepath.Dir(site.Program(t, "mortarctl"))
	dev := start(t, "mortarmq", "cluster", "dev", "--groups", "2", "--port", "0", "--dir", t.TempDir(), "--etcd", etcd)
	await.True(t, "the groups are registered", func() bool {
		return strings.Contains(dev.Log(), "all groups registered")
	})
	exports := strings.Join(regexp.MustCompile(`(?m)^export .*\n`).FindAllString(dev.Log(), -1), "")
	shell := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", exports+`
		mortarctl topics create orders --partitions 8 --groups g1,g2 --timeout 3m
		seq 1000 | mortarmq pub orders --timeout 3m >/dev/null
		mortarmq sub orders --group billing --count 1000 --timeout 3m | wc -l
		mortarctl groups list --json | grep -o '"kafka_role": *"[a-z]*"' | cut -d'"' -f4`)
	shell.Env, shell.Stderr = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH")), t.Output()
	out, err := shell.Output()
	if want := "created\t8\tg1:4,g2:4\n1000\nhome\nsecondary\n"; err != nil || string(out) != want {
		t.Errorf("%v, got %q, want %q", err, out, want)
	}
	harness.Check(t, dev.Stop(syscall.SIGINT))
}

func TestInteropScaleOut_ARestoredGroupTakesItsShareBack(t *testing.T) {
	t.Parallel()
	ctx, dir, groups := t.Context(), t.TempDir(), site.Start(t, site.Options{Groups: 2}).Routes()
	ctl := ctl{t, []string{"--etcd", startEtcd(t, newEtcd(t)).Addr()}}
	ctl.controller()
	ctl.add(groups...)
	ctl.do("topics create t --groups g0,g1 --partitions 2")
	mortarmq := func(server string, args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(ctx, site.Program(t, "mortarmq"), append(args, "--server", server,
			"--timeout", await.Limit.String())...)
		cmd.Stderr = t.Output()
		out, err := cmd.Output()
		harness.Check(t, err)
		return string(out)
	}
	mortarmq(groups[0].Addr(), "pub", "t", "--partition", "1", "before")
	replacement := site.Prepare(t, site.Options{})
	backup, data := filepath.Join(dir, "backup"), replacement.Nodes[0].DataDir
	mortarmq(groups[1].Addr(), "backup", backup)
	groups[1].Kill()
	mortarmq(groups[1].Addr(), "restore", backup, "--data-dir", data, "--journal-file-bytes=4MiB")
	restored := replacement.Start().Broker()

	ctl.want("groups update g1 --server "+restored.ClientAddr, 4, "--restored")
	ctl.want("groups add copy --server "+restored.ClientAddr, 4, `backup of replica group "g1"`)
	ctl.do("groups update g1 --restored --server " + restored.ClientAddr)
	mortarmq(groups[0].Addr(), "pub", "t", "--partition", "1", "after")
	if got := mortarmq(groups[0].Addr(), "sub", "t", "--group", "g", "--count", "2"); got != "before\nafter\n" {
		t.Errorf("received %q", got)
	}
}
