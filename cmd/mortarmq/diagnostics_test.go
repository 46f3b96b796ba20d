package main

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/protocol"
)

func serveAdmin(t *testing.T, handler http.HandlerFunc) string {
	s := httptest.NewServer(handler)
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

func TestAdmin_LeaderHintIsNeverDialed(t *testing.T) {
	other := serveAdmin(t, func(http.ResponseWriter, *http.Request) { t.Error("an unlisted address was asked") })
	follower := serveAdmin(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(leaderHeader, "1 "+other)
		w.WriteHeader(http.StatusMisdirectedRequest)
	})
	mortarmq(t, "", "leader", "get", "--admin", follower+","+startAdmin(t)).want(t, exit.OK, "0\t12\thealthy\n")
	mortarmq(t, "", "topics", "describe", "orders", "--admin", follower).says(t, exit.Unreachable, "returned 421")
}

func TestTopicsDescribe_NamesTheGroupThatHoldsRetention(t *testing.T) {
	const holds = `"retention_holds":[{"group":"old","messages":7,"bytes":2048,"members":0}]`
	t.Setenv(invocation.EnvAdmin, serveAdmin(t, func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"topics":[{"name":"t","id":1,"state":"active","partitions":1,"durability":"local",`+holds+`}]}`)
	}))
	r := mortarmq(t, "", "topics", "describe", "t")
	r.want(t, exit.OK, "name\tt\nid\t1\nstate\tactive\npartitions\t1\ndurability\tlocal\ncreated_epoch\t0\n")
	r.says(t, exit.OK, `group "old" (0 members) keeps retention from removing 7 messages (2.0 KiB)`)
	if r := mortarmq(t, "", "topics", "describe", "t", "--json"); !strings.Contains(r.stdout, holds) {
		t.Errorf("JSON output %s", r.stdout)
	}
}

func TestRun_ConnectionLimitIsNamed(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		for nc, err := ln.Accept(); err == nil; nc, err = ln.Accept() {
			nc.Read(make([]byte, 1024))
			nc.Write(protocol.AppendErr(nil, protocol.CodeBackpressure, protocol.OpConnect, "connection limit reached"))
			io.Copy(io.Discard, nc)
			nc.Close()
		}
	}()
	r := mortarmq(t, "", "pub", "t", "x", "--server", ln.Addr().String())
	r.says(t, exit.Unreachable, "connection limit reached")
	if strings.Contains(r.stderr, "is a broker running") {
		t.Errorf("misleading advice: %s", r.stderr)
	}
}
