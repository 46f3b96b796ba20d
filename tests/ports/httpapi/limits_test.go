package httpapi

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestLimits_IdleConnectionsAndLongPollsLockNobodyOut(t *testing.T) {
	// With 512 descriptors the admin port has 64 connections and 36 receives.
	const files, share = 512, 18
	dir := t.TempDir()
	script := fmt.Appendf(nil, "#!/bin/sh\nulimit -n %d && exec '%s' \"$@\"\n", files, site.Mortard())
	check(t, os.WriteFile(dir+"/mortard", script, 0o700))
	t.Parallel() // not before: a concurrent fork would keep the script open for writing
	users := authFile(t, map[string]grants{"greedy": allGrants, "other": allGrants})
	f := site.Start(t, site.Options{Mortard: dir + "/mortard", Config: site.Config{"auth_file": users}})
	f.CleanStop = true
	d := f.Broker()
	other := callerOf(t, d, "other")
	other.client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	other.ok("PUT topics/t", `{"partitions":1}`)
	connect := func() net.Conn {
		c, err := net.Dial("tcp", d.AdminAddr)
		check(t, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}

	const polls = 2 * share
	statuses := make(chan string, polls)
	for range polls {
		c := connect()
		fmt.Fprint(c, "POST /api/v1/topics/t/groups/a/receive?wait_ms=30000 HTTP/1.1\r\n"+
			"Host: localhost\r\nAuthorization: Bearer greedy\r\n\r\n")
		go func() {
			line := make([]byte, len("HTTP/1.1 200"))
			n, _ := c.Read(line)
			statuses <- string(line[:n])
		}()
	}
	for range polls - share {
		if status := <-statuses; status != "HTTP/1.1 503" {
			t.Fatalf("a receive beyond the user's share got %q", status)
		}
	}
	for range files + 50 {
		connect()
	}

	other.ok("GET /healthz", "")
	other.ok("POST topics/t/messages", `{"messages":[`+strings.Repeat(`{"value":"v"},`, share-1)+`{"value":"v"}]}`)
	other.ok("POST topics/t/groups/b/receive?wait_ms=30000", "", "messages.0.value=v")
	native, err := harness.Dial(d.ClientAddr, "other")
	check(t, err)
	native.Close()
	for range share {
		if status := <-statuses; status != "HTTP/1.1 200" {
			t.Fatalf("a waiting receive got %q", status)
		}
	}
}
