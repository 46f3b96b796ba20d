package rocketmq

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/mounts"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// sendUntil sends messages of one key until one gets code. Only the confirmed ones may have been stored.
func (p *peer) sendUntil(code pb.Code, stored *int64) {
	p.t.Helper()
	await.Equal(p.t, "the status of a send", code, func() pb.Code {
		r := p.trySend(p.message("m", inGroup("k")))
		if r.Status.Code != pb.Code_OK {
			want(p.t, r.Status, pb.Code_TOO_MANY_REQUESTS)
		} else if *stored++; r.Entries[0].Offset != *stored-1 {
			p.t.Fatalf("confirmed message %d has the offset %d", *stored, r.Entries[0].Offset)
		}
		return r.Status.Code
	})
}

func TestSend_ToAFullDiskIsRefusedAndNeverStored(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	mounts.Tmpfs(t, disk, 200)
	f := site.Prepare(t, site.Options{RocketMQ: true, Config: site.Config{"shards": 1}})
	f.Nodes[0].DataDir = filepath.Join(disk, "data")
	native(t, f.Start().Addrs(), "", "jobs")
	p, stored := dial(t, f.Nodes[0].RocketMQAddr, ""), int64(0)
	p.sendUntil(pb.Code_OK, &stored)

	filler, err := os.Create(filepath.Join(disk, "filler"))
	check(t, err)
	defer filler.Close()
	check(t, unix.Fallocate(int(filler.Fd()), 0, 0, 140<<20))
	p.sendUntil(pb.Code_TOO_MANY_REQUESTS, &stored)
	m := p.message("refused", inGroup("k"))
	want(t, p.trySend(m, m, m).Status, pb.Code_TOO_MANY_REQUESTS)
	want(t, p.trySend(p.message("refused", inGroup("k"), transactional)).Status, pb.Code_TOO_MANY_REQUESTS)
	await.Until(t, "HTTP reports the refusal", func() error { // a slow last attempt ends in 504
		r := post(t, f.Broker().AdminAddr, "", "jobs/messages", `{"messages":[{"key":"k","value":"refused"}]}`)
		if r.status != http.StatusServiceUnavailable || !strings.Contains(r.Detail, "not stored") {
			return fmt.Errorf("got %+v", r)
		}
		return nil
	})
	want(t, p.ack(p.expect("m", 1)), pb.Code_OK)

	check(t, filler.Truncate(0))
	p.sendUntil(pb.Code_OK, &stored)
}

func TestSend_RequestsThatAQuotaInterruptsKeepTheirOrder(t *testing.T) {
	p := dial(t, startWithQuota(t, 1<<20).addr, "u")
	request := new(pb.SendMessageRequest)
	for range 64 {
		request.Messages = append(request.Messages, p.message(strings.Repeat("x", 4<<10), inGroup("k")))
	}
	var stored atomic.Int64
	var senders sync.WaitGroup
	for range 16 { // they share one Producer
		senders.Go(func() {
			r, err := p.SendMessage(p.ctx, request)
			for ; r.GetStatus().GetCode() == pb.Code_TOO_MANY_REQUESTS; r, err = p.SendMessage(p.ctx, request) {
				time.Sleep(200 * time.Millisecond)
			}
			if r.GetStatus().GetCode() != pb.Code_OK {
				t.Errorf("got %v, %v", r.GetStatus(), err)
				return
			}
			for i, e := range r.Entries[1:] {
				if e.Offset <= r.Entries[i].Offset {
					t.Errorf("offset %d follows offset %d", e.Offset, r.Entries[i].Offset)
				}
			}
			stored.Add(int64(len(r.Entries)))
		})
	}
	senders.Wait()
	p.sendUntil(pb.Code_OK, new(stored.Load()))
}

func TestReceive_GoesOnWhileTheClientPortIsFull(t *testing.T) {
	t.Parallel()
	script := filepath.Join(t.TempDir(), "mortard")
	text := fmt.Appendf(nil, "#!/bin/sh\nulimit -n 400 && exec '%s' \"$@\"\n", site.Mortard())
	syscall.ForkLock.RLock() // a child that inherits the open file would make it busy
	err := os.WriteFile(script, text, 0o700)
	syscall.ForkLock.RUnlock()
	check(t, err)
	b := startWith(t, site.Options{Mortard: script, Config: site.Config{"shards": 1, "event_loops": 1}})
	c, p := native(t, b.Addrs(), "", "jobs"), dial(t, b.addr, "")
	fill(t, c, 2, 1)
	p.expect("x", 1)
	time.Sleep(11 * time.Second) // the session closes its idle connection for lookups
	for range 100 {
		_, err := c.NewProducer(t.Context(), "jobs", client.ProducerOptions{})
		check(t, err)
	}
	repeat(t, func() { _, _ = c.GroupSettings(t.Context(), "jobs", "workers") }) // or c would free a connection too
	await.Equal(t, "the port is full", true, func() bool {
		return b.Metrics(0).Sum("mortarmq_network_rejected_total") > 0
	})
	want(t, p.ack(p.expect("x", 1)), pb.Code_OK)
}
