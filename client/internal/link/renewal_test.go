package link

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// serveLogins is a node whose tokens are their own expiry times. It stores the latest one that it accepts in ends.
func serveLogins(nc net.Conn, ends *atomic.Int64) {
	conn := &Conn{netConn: nc, buf: make([]byte, readBufferSize), ReadTimeout: 24 * time.Hour}
	defer conn.Close()
	var expires time.Time
	for op, payload, err := conn.NextFrame(); err == nil; op, payload, err = conn.NextFrame() {
		var connect protocol.Connect
		var reauth protocol.Reauth
		if op == protocol.OpConnect && connect.Decode(payload) == nil {
			expires.UnmarshalText(connect.Token)
		} else if reauth.Decode(payload) == nil && len(reauth.Token) > 0 {
			expires.UnmarshalText(reauth.Token)
		}
		switch left := time.Until(expires); {
		case op == protocol.OpPartitions: // the client does not wait for the response
		case expires.IsZero():
			nc.Write(protocol.AppendErr(nil, protocol.CodeAuthFailed, op, ""))
		case left <= 0:
			nc.Write(protocol.AppendErr(nil, protocol.CodeAuthFailed, op, protocol.ExpiredTokenText))
		case op == protocol.OpConnect:
			nc.Write((&protocol.ConnectResult{Features: protocol.BaseFeatures | protocol.FeatureReauth}).AppendOK(nil))
		default:
			ends.Store(expires.Unix())
			nc.Write((&protocol.ReauthResult{LifetimeMs: uint64(left.Milliseconds())}).AppendOK(nil))
		}
	}
}

func TestTokenSource_IsSharedAndItsOutageIsNotFatal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls, ends atomic.Int64
		var mode atomic.Value
		cfg, down := DefaultConfig(), errors.New("down")
		cfg.Logger, cfg.SilenceTimeout = slog.New(slog.DiscardHandler), 24*time.Hour
		cfg.TokenCache = NewTokenCache(func(context.Context) (string, error) {
			switch calls.Add(1); mode.Load() {
			case "down":
				return "", down
			case "stale":
				return "1999-01-01T00:00:00Z", nil
			case "wrong":
				return "wrong", nil
			}
			return time.Now().Add(time.Minute).Format(time.RFC3339Nano), nil
		})
		ln := linkToLogins(t, cfg, &ends)
		defer ln.Stop()
		open := func(source string, want error) {
			t.Helper()
			mode.Store(source)
			time.Sleep(maxSourcePause)
			conn, err := ln.Open(t.Context(), "node:1", time.Second)
			if !errors.Is(err, want) || IsFatal(err) != IsFatal(want) {
				t.Fatalf("with the source %s: got %v, want %v", source, err, want)
			}
			if err == nil {
				t.Cleanup(conn.Close)
				go conn.AwaitResponse(protocol.OpPub)
			}
		}
		open("stale", protocol.CodeAuthFailed) // at the start it is a mistake, not an outage
		for range 5 {
			open("up", nil)
		}
		calls.Store(0)
		time.Sleep(10 * time.Minute)
		if calls.Load() > 21 || ends.Load() < time.Now().Unix()+20 {
			t.Errorf("%d calls in 10 minutes, and %d s are left", calls.Load(), ends.Load()-time.Now().Unix())
		}
		open("down", nil) // the last token is still valid
		calls.Store(0)
		time.Sleep(100 * maxSourcePause)
		if calls.Load() > 110 {
			t.Errorf("%d calls during the outage", calls.Load())
		}
		open("down", down)
		open("stale", protocol.CodeTokenExpired)
		open("wrong", protocol.CodeAuthFailed)
		mode.Store("up")
		time.Sleep(2 * maxSourcePause)
		if ends.Load() < time.Now().Unix() {
			t.Error("the open connections were not renewed after the outage")
		}
	})
}

func TestFileTokens_ARefusedTokenLeavesThePreviousOneInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var content atomic.Value
		var ends atomic.Int64
		var log strings.Builder
		cfg := DefaultConfig()
		cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		cfg.TokenCache = NewFileTokenCache("the.token", func() string { return content.Load().(string) })
		ln := linkToLogins(t, cfg, &ends)
		defer ln.Stop()
		open := func(token string, want error) {
			t.Helper()
			content.Store(token)
			conn, err := ln.Open(t.Context(), "node:1", time.Second)
			if !errors.Is(err, want) || IsFatal(err) != IsFatal(want) {
				t.Fatalf("with %q in the file: got %v, want %v", token, err, want)
			}
			if err == nil {
				conn.Close()
			}
		}
		tokenFor := func(d time.Duration) string { return time.Now().Add(d).Format(time.RFC3339Nano) }
		open("wrong", protocol.CodeAuthFailed) // there is no previous one
		open(tokenFor(time.Minute), nil)
		time.Sleep(time.Minute - time.Second/2) // until then, the file is not read
		open("wrong", nil)
		open("wrong", nil)
		if strings.Count(log.String(), "file=the.token") != 1 {
			t.Errorf("the log should name the file once: %s", &log)
		}
		time.Sleep(time.Second)
		open("wrong", protocol.CodeTokenExpired) // the sessions wait
		open(tokenFor(time.Hour), nil)
	})
}

// linkToLogins returns a link whose connections go to serveLogins.
func linkToLogins(t *testing.T, cfg Config, ends *atomic.Int64) *Link {
	cfg.Dial = func(context.Context, string, string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		go serveLogins(theirs, ends)
		return ours, nil
	}
	return New(t.Context(), cfg, []string{"node:1"})
}
