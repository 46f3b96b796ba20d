package client

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/netdial/dnstest"
)

func TestDial_ASlowLookupDoesNotUseUpTheTimeout(t *testing.T) {
	const timeout = time.Second
	dnstest.Use(t, timeout+timeout/4)
	addr := strings.Replace(newFakeBroker(t).addr(), "127.0.0.1", dnstest.Name, 1)
	for name, dialer := range map[string]Option{"default": WithDialer(nil), "own": WithDialer(new(net.Dialer).DialContext)} {
		c, err := Dial(testContext(t), addr, WithDialTimeout(timeout), dialer)
		if err != nil {
			t.Fatalf("with the %s dialer: %v", name, err)
		}
		_ = c.Close()
	}
}

func TestDial_TheErrorNamesALookupThatHangs(t *testing.T) {
	dnstest.Use(t, dnstest.Silent)
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := Dial(ctx, dnstest.Name, WithDialTimeout(100*time.Millisecond))
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "lookup "+dnstest.Name) {
		t.Fatal(err)
	}
}
