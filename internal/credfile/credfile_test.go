package credfile

import (
	"bytes"
	"crypto/tls"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
)

// Tests in a synctest bubble cannot exceed readWait, because its clock stands still during a system call.

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(path)
	check(t, err)
	return text
}

type records struct{ bytes.Buffer }

func (r *records) logger() *slog.Logger { return slog.New(slog.NewTextHandler(r, nil)) }

// want checks that one record with this text was logged since the last call, or none if it is empty.
func (r *records) want(t *testing.T, text string) {
	t.Helper()
	if got := r.String(); strings.Count(got, "\n") != min(len(text), 1) || !strings.Contains(got, text) {
		t.Errorf("logged %q, want %q", got, text)
	}
	r.Reset()
}

func TestSecret_FollowsItsFileUnlessThatIsUnusable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := fixture.File(t, "token", "first\n")
		var log records
		f, err := OpenSecret(Source{"--token-file", path}, nil, log.logger())
		check(t, err)
		const jwt = "eyJh.eyJi.c2ln"
		for _, step := range []struct{ content, want, logged string }{
			{"first\n", "first", ""},
			{"", "first", `event=access.secret_reload_failed error="--token-file: ` + path + " is empty"},
			{"\n", "first", ""},
			{"a\nb\n", "first", "must have one line"},
			{"first\n", "first", "event=access.secret_reloaded --token-file=" + path},
			{jwt, jwt, "reloaded"},
			{"eyJh.eyJ", jwt, "only a part of a JWT"},
			{"eyJh.eyJi.", jwt, ""},
			{"other", "other", "reloaded"},
		} {
			check(t, os.WriteFile(path, []byte(step.content), 0o600))
			if got := f.Current(); got != step.want {
				t.Errorf("%q: got %q, want %q", step.content, got, step.want)
			}
			log.want(t, step.logged)
		}
		check(t, os.Remove(path))
		for _, logged := range []string{"no such file", "", "no such file"} {
			if f.Current() != "other" || f.Err() == nil {
				t.Errorf("without the file: got %q, %v", f.Current(), f.Err())
			}
			log.want(t, logged)
			time.Sleep(remindInterval / 2)
		}
	})
}

func TestFile_ADeviceIsReadOnce(t *testing.T) {
	reads := 0
	f, err := open(format[int]{
		read:  func(string) ([]byte, error) { reads++; return []byte{byte(reads)}, nil },
		parse: func(contents [][]byte, _ *int) (int, error) { return int(contents[0][0]), nil },
	}, nil, Source{Path: os.DevNull})
	check(t, err)
	if got := f.Current(); got != 1 || reads != 1 {
		t.Errorf("got %d after %d reads", got, reads)
	}
}

func TestFile_AReadThatHangsDelaysCallersOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := make(chan string, 1)
		disk <- "first"
		f, err := open(format[string]{
			read:  func(string) ([]byte, error) { return []byte(<-disk), nil },
			parse: func(contents [][]byte, _ *string) (string, error) { return string(contents[0]), nil },
		}, nil, Source{})
		check(t, err)
		want := func(get func() string, value string, wait time.Duration) {
			t.Helper()
			began := time.Now()
			if got := get(); got != value || time.Since(began) != wait {
				t.Errorf("got %q after %v, want %q after %v", got, time.Since(began), value, wait)
			}
		}
		want(f.Recent, "first", 0) // too early for a read
		time.Sleep(recentInterval)
		want(f.Recent, "first", readWait)
		want(f.Recent, "first", 0)
		want(f.Current, "first", 0)
		disk <- "second"
		synctest.Wait()
		disk <- "second"
		want(f.Recent, "second", 0)
	})
}

func TestCAs_ABundleThatEndsWithinABlockChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := testca.New(t)
		first, second := read(t, ca.File), read(t, testca.New(t).File)
		both := slices.Concat(first, second)
		check(t, os.WriteFile(ca.File, both, 0o600))
		f, err := OpenCAs(Source{"ca", ca.File}, nil)
		check(t, err)
		for size := range len(both) - 1 { // the final line end is optional
			if size == len(first)-1 || size == len(first) {
				continue // a whole bundle of one
			}
			check(t, os.WriteFile(ca.File, both[:size], 0o600))
			if got := len(f.Current().Certificates); got != 2 || f.Err() == nil {
				t.Fatalf("with %d of %d bytes: %d certificates, %v", size, len(both), got, f.Err())
			}
		}
		check(t, os.WriteFile(ca.File, slices.Concat([]byte("# new\n"), second, []byte("# end")), 0o600))
		if got := len(f.Current().Certificates); got != 1 || f.Err() != nil {
			t.Errorf("with comments: %d certificates, %v", got, f.Err())
		}
	})
}

// A renewal writes two files, one after the other.
func TestKeyPair_HalfARenewalChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := testca.New(t)
		cert, key := ca.Issue("first")
		newCert, newKey := ca.Issue("renewed")
		var log records
		f, err := OpenKeyPair(Source{"cert", cert}, Source{"key", key}, log.logger())
		check(t, err)
		want := func(name, logged string) {
			t.Helper()
			if got := f.Current().Leaf.Subject.CommonName; got != name {
				t.Errorf("got %s, want %s", got, name)
			}
			log.want(t, logged)
		}
		ca.Replace(key, newKey)
		want("first", `event=tls.reload_failed error="cert is `+cert+" and key "+key)
		check(t, os.WriteFile(cert, slices.Concat(read(t, newCert), read(t, ca.File)[:100]), 0o600))
		want("first", "is incomplete")
		ca.Replace(cert, newCert, ca.File)
		want("renewed", "event=tls.certificate_reloaded cert="+cert)
	})
}

func TestServerTLS_FollowsClientCAsAlsoForResumedSessions(t *testing.T) {
	t.Parallel()
	old, next := testca.New(t), testca.New(t)
	cert, key := old.Issue("server")
	pair, err := OpenKeyPair(Source{Path: cert}, Source{Path: key}, nil)
	check(t, err)
	cas, err := OpenCAs(Source{Path: old.File}, nil)
	check(t, err)
	server := Adjust(ServerTLS(pair, cas), func(c *tls.Config) { c.NextProtos = []string{"h2"} })

	var state tls.ConnectionState
	regular, newcomer := old.Client(), next.Client()
	regular.ClientSessionCache, regular.NextProtos = tls.NewLRUClientSessionCache(1), []string{"h2"}
	regular.VerifyConnection = func(s tls.ConnectionState) error { state = s; return nil }
	newcomer.RootCAs = old.Pool
	check(t, testca.Handshake(regular, server))
	if testca.Handshake(newcomer, server) == nil {
		t.Error("a certificate from an unknown CA is accepted")
	}

	old.Replace(old.File, old.File, next.File)
	await.Until(t, "the added CA is trusted", func() error { return testca.Handshake(newcomer, server) })
	check(t, testca.Handshake(regular, server))
	if !state.DidResume || state.NegotiatedProtocol != "h2" {
		t.Errorf("resumed: %v, protocol %q", state.DidResume, state.NegotiatedProtocol)
	}

	old.Replace(old.File, next.File)
	await.Equal(t, "the bundle is reloaded", 1, func() int { return len(cas.Current().Certificates) })
	if testca.Handshake(regular, server) == nil {
		t.Error("a session outlasts the removal of its CA")
	}
}
