package portpause

import (
	"errors"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"
)

// rig runs a Pauser with one real port on a simulated clock.
type rig struct {
	t                   *testing.T
	pauser              Pauser
	listener            *Listener
	accepted            chan error
	now                 time.Time
	clientsWait, cutOff bool
	disconnects         int
	log                 strings.Builder
}

func newRig(t *testing.T) *rig {
	l, err := Listen("127.77.0.1:0") // on 127.0.0.1, another test could take a port that this one has released
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	r := &rig{t: t, listener: l, accepted: make(chan error, 1), now: time.Unix(1, 0), clientsWait: true, cutOff: true}
	r.pauser = Pauser{
		Listeners: []*Listener{l}, Grace: 2 * time.Second, MaxPause: 10 * time.Second,
		ClientsWait: func() bool { return r.clientsWait },
		CutOff:      func() bool { return r.cutOff },
		Disconnect:  func() { r.disconnects++ },
		Logger:      slog.New(slog.NewTextHandler(&r.log, nil)),
	}
	go func() {
		for {
			conn, err := l.Accept()
			r.accepted <- err
			if err != nil {
				return
			}
			conn.Close()
		}
	}()
	return r
}

// expect ticks once a second, and checks the port after each tick.
func (r *rig) expect(seconds int, want error) {
	r.t.Helper()
	for i := range seconds {
		r.now = r.now.Add(time.Second)
		r.pauser.tick(r.now)
		conn, err := net.Dial("tcp", r.listener.Addr().String())
		if err == nil {
			err = <-r.accepted
			conn.Close()
		}
		if !errors.Is(err, want) {
			r.t.Fatalf("second %d: got %v, want %v", i, err, want)
		}
	}
}

func TestPauser_ReopensBetweenPausesAndWhenTheNodeRecovers(t *testing.T) {
	r := newRig(t)
	r.expect(2, nil)
	r.expect(10, syscall.ECONNREFUSED)
	r.expect(3, nil)
	r.expect(1, syscall.ECONNREFUSED)
	r.cutOff = false
	r.expect(5, nil)
	if r.disconnects != 2 || strings.Count(r.log.String(), "\n") != 1 {
		t.Errorf("%d disconnects, with this log:\n%s", r.disconnects, &r.log)
	}
}

func TestPauser_IgnoresShortOutagesAndLongElections(t *testing.T) {
	r := newRig(t)
	for range 3 {
		r.clientsWait = true
		r.expect(2, nil)
		r.clientsWait = false
		r.expect(5, nil)
	}
	r.clientsWait, r.cutOff = true, false
	r.expect(30, nil)
}

func TestListener_KeepsItsAddressDuringAPause(t *testing.T) {
	for _, host := range []string{"127.77.0.1", "::1"} {
		l, err := Listen(net.JoinHostPort(host, "0"))
		if err != nil && host == "::1" {
			continue // the host has no IPv6
		} else if err != nil {
			t.Fatal(err)
		}
		addr := l.Addr().String()
		for range 2 {
			// An open connection shares the port.
			client, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			server, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			l.pause()
			if other, err := net.Listen("tcp", addr); !errors.Is(err, syscall.EADDRINUSE) {
				t.Fatalf("another program listens on %s: %v, %v", addr, other, err)
			}
			server.Close()
			client.Close()
			if err := l.resume(); err != nil || l.Lost() {
				t.Fatalf("reopening %s: %v", addr, err)
			}
		}
		l.pause()
		l.Close()
		other, err := net.Listen("tcp", addr)
		if err != nil {
			t.Fatalf("the address stays bound after Close: %v", err)
		}
		other.Close()
	}
}

func TestPauser_ReportsAndRetriesAPortThatWasTaken(t *testing.T) {
	r := newRig(t)
	r.pauser.pause(r.now)
	r.listener.releaseReservationLocked() // as if it had failed
	other, err := net.Listen("tcp", r.listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	r.cutOff = false
	r.pauser.tick(r.now)
	other.Close()
	if !strings.Contains(r.log.String(), "address already in use") {
		t.Errorf("the log lacks the cause:\n%s", &r.log)
	}
	if lost := LostAddrs(r.listener, nil); len(lost) != 1 || lost[0] != r.listener.Addr().String() {
		t.Errorf("lost: %q", lost)
	}
	r.expect(1, nil)
	if r.listener.Lost() {
		t.Error("the reopened port counts as lost")
	}
}

func TestListener_CloseDuringAPauseIsFinal(t *testing.T) {
	r := newRig(t)
	r.pauser.pause(r.now)
	r.listener.Close()
	if err := <-r.accepted; !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept returned %v", err)
	}
	r.cutOff = false
	r.expect(1, syscall.ECONNREFUSED)
}
