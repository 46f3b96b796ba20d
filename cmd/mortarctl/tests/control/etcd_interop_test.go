//go:build interop

package control

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control/etcdstore"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// startEtcd starts the etcd on PATH, and returns its address and a client once it serves.
func startEtcd(t *testing.T) (addr string, c *clientv3.Client) {
	addr, peer := harness.LastingAddr(), "http://"+harness.LastingAddr()
	cmd := exec.Command("etcd", "--data-dir", t.TempDir(), "--bcrypt-cost", "4",
		"--listen-client-urls", "http://"+addr, "--advertise-client-urls", "http://"+addr,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "default="+peer)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v; run 'make etcd' and put bin/ on PATH", err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{addr}, Logger: zap.NewNop()})
	harness.Check(t, err)
	t.Cleanup(func() { c.Close() })
	await.Until(t, "etcd serves", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.Get(ctx, "k")
		return err
	})
	return addr, c
}

func TestInteropScaleOut_WritesAreFenced(t *testing.T) {
	t.Parallel()
	addr, admin := startEtcd(t)
	store, err := etcdstore.Open(t.Context(), etcdstore.Config{Endpoints: []string{addr}, Prefix: "/p"})
	harness.Check(t, err)
	write := map[string][]byte{"k": []byte("v")}
	err = store.Campaign(t.Context(), "me", func() {}, func(context.Context) error {
		revision, err := store.Write(t.Context(), 0, write)
		harness.Check(t, err)
		if _, err := store.Write(t.Context(), 0, write); !errors.Is(err, control.ErrConflict) {
			t.Errorf("a write to an old revision: %v", err)
		}
		_, err = admin.Delete(t.Context(), "/p/election/", clientv3.WithPrefix())
		harness.Check(t, err)
		_, err = store.Write(t.Context(), revision, write)
		return err
	})
	if err == nil || !strings.Contains(err.Error(), "no longer the elected one") {
		t.Errorf("a write by a deposed controller: %v", err)
	}
}

func TestInteropScaleOut_AnIdleStoreKeepsOneWatchAndOneLogin(t *testing.T) {
	t.Parallel()
	addr, admin := startEtcd(t)
	ctx, ok := t.Context(), func(_ any, err error) { harness.Check(t, err) }
	ok(admin.RoleAdd(ctx, "root"))
	ok(admin.UserAdd(ctx, "root", "password"))
	ok(admin.UserGrantRole(ctx, "root", "root"))
	ok(admin.AuthEnable(ctx))
	calls := func(method string) string {
		resp, err := http.Get("http://" + addr + "/metrics")
		harness.Check(t, err)
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		harness.Check(t, err)
		counter := regexp.MustCompile(`grpc_server_started_total\{grpc_method="` + method + `".* (\d+)`)
		return string(counter.FindSubmatch(text)[1])
	}
	store, err := etcdstore.Open(ctx, etcdstore.Config{Endpoints: []string{addr}, User: "root",
		Password: func() string { return "password" }})
	harness.Check(t, err)
	defer store.Close()
	waiting, cancel := context.WithTimeout(ctx, await.Limit)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- store.Wait(waiting, 0) }()
	await.True(t, "the watch is open", func() bool { return calls("Watch") != "0" })
	logins, watches := calls("Authenticate"), calls("Watch")
	time.Sleep(5 * time.Second) // two rechecks
	if l, w := calls("Authenticate"), calls("Watch"); l != logins || w != watches {
		t.Errorf("logins rose from %s to %s, and watches from %s to %s", logins, l, watches, w)
	}
	ok(store.Write(ctx, 0, map[string][]byte{"k": []byte("v")}))
	harness.Check(t, <-done)
}
