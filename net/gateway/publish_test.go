package gateway

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestFailure_ARefusalDoesNotHideAnUnknownOutcome(t *testing.T) {
	refused := Outcome{Err: client.ErrNotStored}
	for _, want := range []error{client.ErrNotStored, client.ErrClosed, ErrUnconfirmed} {
		if got := Failure([]Outcome{refused, {Err: want}, refused, {}}); !errors.Is(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

func TestPool_AnIdleSessionMakesRoomButABusyOneDoesNot(t *testing.T) {
	simulate(t, func(l *listener) {
		l.pool.evictsIdle = true
		oldest, newer := l.get("oldest"), l.get("newer")
		if _, err := l.try(l.Context(), "third"); !errors.Is(err, errFull) {
			l.Fatalf("with every session in use: got %v", err)
		}
		oldest.Release(nil)
		newer.Release(nil)
		l.get("third")
		if l.pool.Find(oldest.Key) != nil || l.pool.Find(newer.Key) == nil {
			l.Error("the least recently used session was not the one to close")
		}
	})
}

// connectWithoutStoring reaches a broker that has every topic, and never responds to a publish.
func connectWithoutStoring(context.Context, string, string) (net.Conn, error) {
	ours, theirs := net.Pipe()
	go func() {
		for header := make([]byte, protocol.HeaderSize); ; {
			if _, err := io.ReadFull(theirs, header); err != nil {
				return
			}
			payload := make([]byte, binary.BigEndian.Uint32(header)-1)
			io.ReadFull(theirs, payload)
			var lookup protocol.Declare
			switch op := protocol.Op(header[protocol.HeaderSize-1]); {
			case op == protocol.OpConnect:
				theirs.Write((&protocol.ConnectResult{Features: protocol.BaseFeatures}).AppendOK(nil))
			case op != protocol.OpDeclare || lookup.Decode(payload) != nil:
			case lookup.Flags&protocol.DeclareFlagIncarnation != 0:
				theirs.Write(new(protocol.IncarnationResult).AppendOK(nil))
			default:
				theirs.Write((&protocol.DeclareResult{TopicID: 1, Partitions: 1, Existed: true}).AppendOK(nil))
			}
		}
	}()
	return ours, nil
}

func TestPublish_AbandonedRecordsStayWithinTheirUsersShare(t *testing.T) {
	simulate(t, func(l *listener) {
		publisher, requests := NewPublisher(l.gateway), l.gateway.opts.Memory.Requests
		dial := func(ctx context.Context, _, _ string, _ ...client.Option) (*client.Client, error) {
			return client.Dial(ctx, "127.0.0.1:1", client.WithDialer(connectWithoutStoring), client.WithLogger(nil))
		}
		records := []client.Record{{Value: make([]byte, 1000)}}
		publish := func(user string) error {
			ctx, cancel := context.WithTimeout(l.Context(), time.Millisecond)
			defer cancel()
			outcomes, err := publisher.Publish(ctx, Caller{User: user, Dial: dial}, Key{Token: user, Topic: "t"}, records,
				PublishOptions{})
			return errors.Join(err, Failure(outcomes))
		}
		taken := requests.Max()/2 - 10*sizeOfRecords(records)
		requests.Add("ann", taken)
		for range 10 {
			if err := publish("ann"); !errors.Is(err, ErrUnconfirmed) {
				l.Fatalf("within the share: got %v", err)
			}
		}
		if limit, ok := errors.AsType[*LimitError](publish("ann")); !ok || limit.User != "ann" {
			l.Errorf("beyond the share: got %v", limit)
		}
		for range 2 {
			if err := publish("bob"); !errors.Is(err, ErrUnconfirmed) {
				l.Errorf("another user: got %v", err)
			}
		}
		records[0].Value = make([]byte, 2*SmallMessageBytes)
		if err := publish("ann"); !errors.Is(err, ErrUnconfirmed) {
			l.Errorf("a large call, which its listener has admitted already: got %v", err)
		}
		time.Sleep(2 * idle)
		synctest.Wait()
		if used, _ := requests.Stats(); used != taken {
			l.Errorf("%d bytes are still charged after the producers have closed", used-taken)
		}
	})
}

func TestCountCheck_ACallAcceptsOnlyALookupThatBeganAfterIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lookups := 0
		check := NewCountCheck(func(context.Context) error {
			lookups++
			time.Sleep(10 * time.Millisecond)
			return nil
		})
		run := func(clientID string, calls, want int) {
			t.Helper()
			lookups = 0
			done := make(chan error)
			for range calls {
				time.Sleep(time.Millisecond)
				go func() { done <- check.Run(t.Context(), clientID, time.Now()) }()
			}
			for range calls {
				if err := <-done; err != nil {
					t.Fatal(err)
				}
			}
			if lookups != want {
				t.Errorf("%d calls of the client %q made %d lookups, want %d", calls, clientID, lookups, want)
			}
		}
		run("", 5, 2) // those that arrive during the first lookup share the second
		run("", 1, 1)
		run("new", 1, 1)
		run("new", 5, 0)
		time.Sleep(maxCountAge)
		run("new", 1, 1)
	})
}
