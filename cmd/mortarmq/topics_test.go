package main

import (
	"bufio"
	"io"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/protocol"
)

// topicBroker is a broker that knows CONNECT and DECLARE.
type topicBroker struct {
	addr  string
	token string

	mu     sync.Mutex
	topics map[string]protocol.DeclareResult
	last   uint16
	// settings are those that the topics were created with.
	settings map[string]string
}

func startTopicBroker(t *testing.T, token string) *topicBroker {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b := &topicBroker{addr: ln.Addr().String(), token: token, topics: map[string]protocol.DeclareResult{}, settings: map[string]string{}}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { b.serve(nc) })
		}
	})
	t.Cleanup(func() {
		ln.Close()
		wg.Wait()
	})
	return b
}

func (b *topicBroker) serve(nc net.Conn) {
	defer nc.Close()
	r := bufio.NewReader(nc)
	for {
		head, err := r.Peek(protocol.LengthSize)
		if err != nil {
			return
		}
		total, _, err := protocol.FrameLen(head)
		if err != nil {
			return
		}
		frame := make([]byte, total)
		if _, err := io.ReadFull(r, frame); err != nil {
			return
		}
		op, payload, _, err := protocol.ParseFrameV2(frame)
		if err != nil {
			return
		}
		answer, err := b.answer(op, payload)
		if code, refused := protocol.CodeOf(err); refused {
			answer = protocol.AppendErr(nil, code, op, "")
		}
		if _, err := nc.Write(answer); err != nil {
			return
		}
	}
}

func (b *topicBroker) answer(op protocol.Op, payload []byte) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch op {
	case protocol.OpConnect:
		var c protocol.Connect
		if err := c.Decode(payload); err != nil {
			return nil, err
		}
		if string(c.Token) != b.token {
			return nil, protocol.CodeAuthFailed
		}
		return (&protocol.ConnectResult{Features: protocol.BaseFeatures}).AppendOK(nil), nil
	case protocol.OpDeclare:
		return b.declare(payload)
	default:
		return protocol.AppendOKEmpty(nil, op), nil
	}
}

func (b *topicBroker) declare(payload []byte) ([]byte, error) {
	var d protocol.Declare
	if err := d.Decode(payload); err != nil {
		return nil, err
	}
	t, exists := b.topics[string(d.Topic)]
	switch {
	case d.Flags&protocol.DeclareFlagDelete != 0:
		delete(b.topics, string(d.Topic))
		return t.AppendOK(nil), nil
	case exists && d.Partitions != 0 && d.Partitions != t.Partitions,
		exists && len(d.Settings) > 0 && string(d.Settings) != b.settings[string(d.Topic)]:
		return nil, protocol.CodeTopicExistsMismatch
	case exists:
		t.Existed = true
		return t.AppendOK(nil), nil
	case d.Flags&protocol.DeclareFlagLookup != 0:
		return nil, protocol.CodeUnknownTopic
	}
	b.last++
	t = protocol.DeclareResult{TopicID: b.last, Partitions: d.Partitions}
	if t.Partitions == 0 {
		t.Partitions = 4
	}
	b.topics[string(d.Topic)], b.settings[string(d.Topic)] = t, string(d.Settings)
	return t.AppendOK(nil), nil
}

func TestTopics_CreateAndDelete(t *testing.T) {
	b := startTopicBroker(t, "")
	t.Setenv(invocation.EnvServer, b.addr)
	mortarmq(t, "", "topics", "create", "other").want(t, exit.OK, "created\t1\n")
	mortarmq(t, "", "topics", "create", "orders", "--partitions", "8").want(t, exit.OK, "created\t2\n")
	mortarmq(t, "", "topics", "create", "orders", "--partitions", "8").want(t, exit.OK, "existed\t2\n")
	mortarmq(t, "", "topics", "create", "orders").want(t, exit.OK, "existed\t2\n")

	r := mortarmq(t, "", "topics", "create", "orders", "--partitions", "3")
	r.want(t, exit.Refused, "mismatch\t2\n")
	if !strings.Contains(r.stderr, "8 partitions") {
		t.Errorf("the error does not tell the real count: %s", r.stderr)
	}
	mortarmq(t, "", "topics", "create", "orders", "--json").want(t, exit.OK, `{"result":"existed","topic_id":2}`+"\n")
	mortarmq(t, "", "topics", "delete", "orders").want(t, exit.OK, "deleted\n")
	mortarmq(t, "", "topics", "delete", "orders").want(t, exit.OK, "not_found\n")
	mortarmq(t, "", "topics", "delete", "orders", "--yes").want(t, exit.OK, "not_found\n")
	mortarmq(t, "", "topics", "delete", "orders", "--json").want(t, exit.OK, `{"result":"not_found"}`+"\n")
}

func TestTopics_CreateSendsTheDurability(t *testing.T) {
	b := startTopicBroker(t, "")
	mortarmq(t, "", "topics", "create", "quick", "--durability", "memory", "--server", b.addr).want(t, exit.OK, "created\t1\n")
	if got := b.settings["quick"]; got != `{"durability":"memory"}` {
		t.Errorf("the settings were %q", got)
	}
}

func TestTopics_CreateWithAnotherDurabilityNamesTheDurability(t *testing.T) {
	b := startTopicBroker(t, "")
	t.Setenv(invocation.EnvServer, b.addr)
	mortarmq(t, "", "topics", "create", "quick", "--partitions", "4", "--durability", "memory").want(t, exit.OK, "created\t1\n")
	for _, partitions := range []string{"0", "4"} {
		r := mortarmq(t, "", "topics", "create", "quick", "--partitions", partitions, "--durability", "local")
		r.want(t, exit.Refused, "mismatch\t1\n")
		if !strings.Contains(r.stderr, "omit the settings") || strings.Contains(r.stderr, "--partitions") {
			t.Errorf("--partitions %s: %s", partitions, r.stderr)
		}
	}
}

func TestTopics_InvalidNameIsRefused(t *testing.T) {
	b := startTopicBroker(t, "")
	for _, command := range []string{"create", "delete"} {
		r := mortarmq(t, "", "topics", command, "a..b", "--server", b.addr)
		r.want(t, exit.Refused, "")
		if !strings.Contains(r.stderr, "empty token") {
			t.Errorf("%s: %s", command, r.stderr)
		}
	}
}

func TestToken_ComesFromFlagFileOrEnvironment(t *testing.T) {
	b := startTopicBroker(t, "secret")
	t.Setenv(invocation.EnvServer, b.addr)
	file := fixture.File(t, "token", "secret\n")
	wrong := mortarmq(t, "", "topics", "create", "t")
	wrong.want(t, exit.Refused, "")
	if !strings.Contains(wrong.stderr, "AUTH_FAILED") {
		t.Errorf("the error is %s", wrong.stderr)
	}
	mortarmq(t, "", "topics", "create", "t", "--token", "secret").want(t, exit.OK, "created\t1\n")
	mortarmq(t, "", "topics", "create", "t", "--token-file", file).want(t, exit.OK, "existed\t1\n")
	t.Setenv(invocation.EnvToken, "secret")
	mortarmq(t, "", "topics", "create", "t").want(t, exit.OK, "existed\t1\n")
	mortarmq(t, "", "topics", "create", "t", "--token", "wrong").want(t, exit.Refused, "")
}
