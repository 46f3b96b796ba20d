package access

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// rig is a Controller with a manual clock. The token "static" has full rights.
type rig struct {
	*Controller
	t     *testing.T
	clock time.Duration
	out   bytes.Buffer
}

func newRig(t *testing.T, users ...string) *rig {
	r := &rig{t: t}
	r.Controller = New(Options{TokenDigests: []Digest{sha256.Sum256([]byte("static"))}, Logger: slog.New(slog.NewTextHandler(&r.out, nil))})
	r.now = func() time.Duration { return r.clock }
	r.set(users...)
	return r
}

func (r *rig) set(users ...string) {
	r.t.Helper()
	rules, err := Parse([]byte(file(users...)))
	if err != nil {
		r.t.Fatal(err)
	}
	r.Update(rules)
}

func (r *rig) login(token string) *Session {
	r.t.Helper()
	s, ok := r.Authenticate([]byte(token), Origin{"192.0.2.1:5", "tcp"})
	if !ok {
		r.t.Fatalf("token %q is refused", token)
	}
	return s
}

// wantLog checks the number of records since the last call, and that they contain the texts.
func (r *rig) wantLog(records int, texts ...string) {
	r.t.Helper()
	got := r.out.String()
	r.out.Reset()
	if n := strings.Count(got, "\n"); n != records {
		r.t.Errorf("%d records, want %d:\n%.2000s", n, records, got)
	}
	for _, text := range texts {
		if !strings.Contains(got, text) {
			r.t.Errorf("the log lacks %q:\n%.2000s", text, got)
		}
	}
}

var publishA = Need{Action: Publish, Topic: "a"}

func TestAuthenticate(t *testing.T) {
	if s, ok := New(Options{}).Authenticate(nil, Origin{}); !ok || s.User() != AnonymousUser || !s.Allowed(Need{}) {
		t.Error("without tokens, a client does not have full rights")
	}
	if _, ok := New(Options{Rules: new(Rules), Logger: slog.New(slog.DiscardHandler)}).Authenticate(nil, Origin{}); ok {
		t.Error("a file without users admits a client")
	}
	r := newRig(t, entry("static", ""))
	if s := r.login("static"); s.User() != StaticUser || !s.Allowed(Need{}) || s.Revoked() {
		t.Error("auth_token_digests has lost its full rights")
	}
	if _, ok := r.Authenticate([]byte("hunter2"), Origin{"192.0.2.1:5", "ws"}); ok {
		t.Error("an unknown token is accepted")
	}
	r.wantLog(2, "event=access.token_shadowed user=static", "event=client.auth_failed remote=192.0.2.1:5 transport=ws\n")
}

func TestSession_FollowsReloads(t *testing.T) {
	r := newRig(t, entry("u", `"publish": ["a"]`))
	s, reloaded := r.login("u"), r.Reloaded()
	if allocs := testing.AllocsPerRun(100, func() { _, _ = s.Check("PUB", publishA), s.AdmitPublish(1) }); allocs != 0 || !s.Allowed(publishA) {
		t.Errorf("%v allocations; allowed: %v", allocs, s.Allowed(publishA))
	}
	r.set(entry("u", `"publish": ["b"]`))
	<-reloaded
	err := s.Check("PUB", publishA)
	if !errors.Is(err, protocol.CodeAccessDenied) || !strings.Contains(err.Error(), `user "u" needs a "publish" grant for topic "a"`) || s.Revoked() {
		t.Errorf("after the grant was withdrawn: %v", err)
	}
	r.wantLog(1, "event=audit.denied user=u remote=192.0.2.1:5 transport=tcp op=PUB topic=a needs=")

	r.set(`{"name": "other", "publish": ["a"], "token_digests": [` + digestOf("u") + `]}`)
	for range 2 {
		if !s.Revoked() || s.Allowed(publishA) {
			t.Error("the session survives the move of its token to another user")
		}
	}
	r.wantLog(1, "event=audit.revoked user=u")
}

func TestQuota_IsSharedByTheUserAndSurvivesReloads(t *testing.T) {
	user := entry("u", `"publish_bytes_per_second": 1000, "consume_bytes_per_second": 100`)
	r := newRig(t, user)
	sessions, admitted := []*Session{r.login("u"), r.login("u")}, 0
	for r.clock = time.Hour; r.clock < time.Hour+9*time.Second; r.clock += time.Millisecond {
		for _, s := range sessions {
			if s.AdmitPublish(10) == 0 {
				admitted += 10
			}
		}
	}
	if admitted != 10_000 { // nine seconds and a burst of one
		t.Errorf("admitted %d bytes", admitted)
	}
	r.wantLog(1, "event=audit.throttled user=u")

	s := sessions[0]
	s.ChargeConsume(1100)
	r.set(user, entry("new", ""))
	if d := s.ConsumeDelay(); d != 10*time.Second {
		t.Errorf("delay %v after a reload, want 10s", d)
	}
	r.set(entry("u", `"consume_bytes_per_second": 550`))
	if d := s.ConsumeDelay(); d != time.Second || s.AdmitPublish(1<<30)+s.AdmitPublish(1) != 0 {
		t.Errorf("delay %v after raising the quota, want 1s and no publish quota", d)
	}
}

func TestAudit_AFloodIsCountedAndHidesNothingElse(t *testing.T) {
	r := newRig(t, entry("noisy", ""), entry("quiet", ""))
	noisy := r.login("noisy")
	for range 1000 {
		_ = noisy.Check("PUB", publishA)
	}
	r.wantLog(refusalRate.burst)
	_ = r.login("quiet").Check("DECLARE", Need{Action: Describe, Topic: "x\nevent=forged" + strings.Repeat("y", 1<<16)})
	noisy.Changed(Change{Op: "topic.delete", Topic: "a"})
	r.summarize()
	r.summarize()
	if r.out.Len() > 2000 {
		t.Errorf("three records take %d bytes", r.out.Len())
	}
	r.wantLog(3, `user=quiet`, `topic="x\nevent=forged`, "event=audit.change user=noisy", "event=audit.suppressed user=noisy kind=refusals count=980")
	r.clock += refusalRate.interval
	_, _ = noisy.Check("PUB", publishA), noisy.Check("PUB", publishA)
	r.wantLog(1)
	if got := r.Stats().Denied; got != 1003 {
		t.Errorf("%d refusals counted", got)
	}
}

func TestWatcher_KeepsTheRulesWhileTheFileIsBroken(t *testing.T) {
	first := entry("u", `"publish": ["a"]`)
	r := newRig(t, first, entry("old", ""))
	s, w := r.login("u"), watcher{c: r.Controller, path: filepath.Join(t.TempDir(), "users.json")}
	write := func(text string) {
		if err := os.WriteFile(w.path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		w.poll()
		w.poll()
	}
	want := func(allowed, broken bool) {
		t.Helper()
		if s.Allowed(publishA) != allowed || r.Stats().FileBroken != broken {
			t.Errorf("allowed %v, broken %v", s.Allowed(publishA), r.Stats().FileBroken)
		}
	}
	good := file(first, entry("old", ""))
	write(good)
	r.wantLog(0)
	for _, broken := range []string{"", good[:len(good)/2], file(entry("u", `"publsh": []`))} {
		write(broken)
		r.wantLog(1, "level=ERROR", "event=access.reload_failed", w.path+": line ")
		want(true, true)
	}
	r.clock += remindInterval
	w.poll()
	r.wantLog(1, "event=access.reload_failed")
	write(good)
	r.wantLog(1, "event=access.reloaded")
	if err := os.Remove(w.path); err != nil {
		t.Fatal(err)
	}
	w.poll()
	r.wantLog(1, "event=access.reload_failed")
	want(true, true)
	write(file(entry("u", ""), entry("new", "")))
	r.wantLog(1, "users=2 added=new changed=u removed=old")
	want(false, false)
}
