package latency

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/internal/handshake/handshaketest"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/mounts"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// backlog returns a cause in which a group has count jobs, and a consumer that takes some time for each.
func backlog(settings string, count int, each time.Duration) func(*scenario) {
	return func(s *scenario) {
		s.createGroup(settings)
		s.store(count, job)
		s.keepConsuming(each)
	}
}

func publishSmall(s *scenario) { s.keepPublishing(2000) }

func publishInParallel(size int) func(*scenario) {
	return func(s *scenario) {
		for range 24 {
			s.keepPublishing(size)
		}
	}
}

func consumeLarge(s *scenario) {
	s.createGroup(workQueue)
	s.store(4, client.Record{Value: make([]byte, 100_000)})
	s.keepConsuming(0)
}

func fillDisk(s *scenario) {
	broker := s.f.Broker()
	mounts.Fill(s.t, filepath.Dir(broker.DataDir), 8<<20)
	await.True(s.t, "the broker notices", func() bool { return strings.Contains(broker.Log(), "event=space.node_full") })
}

// fillPort opens connections until one is refused, and keeps trying.
func fillPort(s *scenario) {
	app := s.app.(interface{ stayConnected(context.Context) error })
	s.repeat(func() (err error) {
		for err == nil {
			err = cmp.Or(app.stayConnected(s.ctx), s.ctx.Err())
		}
		return err
	})
}

func consumeAtOnce(s *scenario) { s.keepConsuming(0) }

func fenceWrites(s *scenario) { runAsRoot(s.t, s.f, "backup", s.t.TempDir(), "--final") }

// startOrderedJobs returns when a worker has begun a long backlog.
func startOrderedJobs(s *scenario) {
	backlog(`{"shared":true,"ordered":true}`, 1000, 300*time.Millisecond)(s)
	await.True(s.t, s.name+" consumes", func() bool { return s.handled.Load() > 0 })
}

// blockRebalance lets the application join a group whose only member does not give up its partitions.
func blockRebalance(s *scenario) {
	s.createGroup(`{"handover_ms":3600000}`)
	if s.name == "kafka" {
		member := s.commitOnce(s.name, kgo.BlockRebalanceOnPoll(), kgo.RebalanceTimeout(10*time.Minute))
		s.t.Cleanup(member.AllowRebalance)
		s.store(10, job)
		s.keepConsuming(0)
		return
	}
	runAsRoot(s.t, s.f, "topics", "update", s.name, "--partitions", "2", "--yes")
	for key := range 8 {
		s.store(10, client.Record{Key: fmt.Append(nil, key)})
	}
	var busy [2]atomic.Bool
	k, err := s.root.NewConsumer(s.ctx, s.name, s.name, client.ConsumerOptions{Concurrency: 2})
	harness.Check(s.t, err)
	go k.Run(s.ctx, func(_ context.Context, m *client.Message) error {
		busy[m.Partition].Store(true)
		<-s.ctx.Done()
		return nil
	})
	await.True(s.t, "both partitions are busy", func() bool { return busy[0].Load() && busy[1].Load() })
	s.keepConsuming(0)
	s.keepPublishing(10)
}

func rejectAll(s *scenario) {
	s.repeat(func() error { return s.app.(nativeApp).handleEach(s.ctx, func() error { return client.ErrReject }) })
}

// fillOpenMessages fails as many jobs as may await a retry, and leaves some more.
func fillOpenMessages(s *scenario) {
	limit := ledger.DefaultOptions().MaxOpen
	s.createGroup(`{"shared":true,"retry":[3600000]}`)
	s.store(limit+10, job)
	c := site.Dial(s.t, s.f.Addrs(), client.WithToken("root"), client.WithLogger(nil))
	defer c.Close()
	k, err := c.NewConsumer(s.ctx, s.name, s.name, client.ConsumerOptions{Concurrency: 512})
	harness.Check(s.t, err)
	var failed atomic.Int64
	go k.Run(s.ctx, func(context.Context, *client.Message) error {
		failed.Add(1)
		return errors.New("try later")
	})
	await.Equal(s.t, "the jobs have failed", int64(limit), failed.Load)
	harness.Check(s.t, k.Close(s.ctx))
}

func storeLarge(s *scenario) {
	s.createGroup(workQueue)
	s.store(4, client.Record{Value: make([]byte, 1_000_000)})
}

// restartWithSegments restarts the broker, so that it has its messages only on disk. It then calls change for each
// segment file.
func restartWithSegments(s *scenario, change func(*os.File) error) {
	s.f.Stop(0)
	s.f.Start()
	paths, err := filepath.Glob(filepath.Join(s.f.Broker().DataDir, "topics/*/*/*.mqs"))
	if len(paths) == 0 {
		s.t.Fatalf("there is no segment file: %v", err)
	}
	for _, path := range paths {
		file, err := os.OpenFile(path, os.O_RDWR, 0)
		harness.Check(s.t, err)
		harness.Check(s.t, errors.Join(change(file), file.Close()))
	}
}

func damageSegments(s *scenario) {
	restartWithSegments(s, func(file *os.File) error {
		_, err := file.WriteAt([]byte("damage"), 100_000)
		return err
	})
}

func throttleReads(s *scenario) {
	restartWithSegments(s, func(file *os.File) error { return unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED) })
	s.t.Cleanup(s.disk.Lift)
	s.disk.Add(s.f.Broker().PID())
	s.disk.LimitReadBytes(32 << 10)
}

// fillQueue stops the disk, and publishes to the application's topic until the broker refuses more.
func fillQueue(s *scenario) {
	s.t.Cleanup(s.disk.Lift)
	s.disk.Add(s.f.Broker().PID())
	s.disk.LimitBytes(4096)
	c := site.Dial(s.t, s.f.Addrs(), client.WithToken("root"))
	defer c.Close()
	p, err := c.NewProducer(s.ctx, s.name, client.ProducerOptions{})
	harness.Check(s.t, err)
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	go func() {
		for i := 0; i < 1000 && ctx.Err() == nil; i++ {
			p.SendAsync(ctx, client.Record{Value: make([]byte, 60_000)})
		}
	}()
	await.True(s.t, "the queue is full", func() bool { return measureAs(s.t, s.f, "root").hasWait("backpressure") })
}

// minDedupIDs is the smallest dedup_max_ids.
const minDedupIDs = 65536

// fillIDTable publishes new ids to the application's topic until they are refused.
func fillIDTable(s *scenario) {
	records := make([]client.Record, minDedupIDs+1)
	for i := range records {
		records[i].Properties.ID = fmt.Sprint(i)
	}
	_, err := s.root.PublishOnceBatch(s.ctx, s.name, records, client.OnceOptions{Window: forever, FailFast: true})
	if !errors.Is(err, client.ErrIDTableFull) {
		s.t.Fatalf("filling the table of ids: %v", err)
	}
}

func publishNewIDs(s *scenario) {
	s.repeat(func() error { return s.app.(interface{ publishOnce(context.Context) error }).publishOnce(s.ctx) })
}

func killFollowers(s *scenario) { s.f.Kill(1, 2) }

// reserveGroup creates a group of a spread topic only in a replica group that copies the topic's definition.
func reserveGroup(s *scenario) {
	local := site.Dial(s.t, s.f.Addrs(), client.WithToken("root"), client.WithLocalShares(s.root.ClusterID()))
	_, err := local.DeclareGroup(s.ctx, s.name, s.name, client.GroupOptions{Start: client.StartLatest})
	harness.Check(s.t, err)
	s.keepPublishing(10)
}

// crowdHandshakes keeps beginning TLS handshakes on many connections at once.
func crowdHandshakes(s *scenario) {
	const clients, handshakesPerStep = 64, 1000
	hello := handshaketest.Hello()
	begin := func() error {
		conn, err := new(net.Dialer).DialContext(s.ctx, "tcp", s.addr)
		if err != nil {
			return err
		}
		defer conn.Close()
		if _, err = conn.Write(hello); err == nil {
			_, err = conn.Read(make([]byte, 1))
		}
		return err
	}
	for range clients {
		s.repeat(func() (err error) {
			for i := 0; i < handshakesPerStep && err == nil; i++ {
				err = begin()
			}
			return err
		})
	}
}

// floodWithPings gives the event loop more requests than it can read.
func floodWithPings(s *scenario) {
	const clients, pingsPerWrite, writesPerStep = 64, 4096, 10_000
	login := (&protocol.Connect{Version: 1, Token: []byte(s.name)}).AppendFrame(nil)
	pings := bytes.Repeat(protocol.AppendPing(nil), pingsPerWrite)
	for range clients {
		s.repeat(func() error {
			conn, err := s.app.(nativeApp).dial(s.ctx, "tcp", s.addr)
			if err != nil {
				return err
			}
			defer conn.Close()
			defer context.AfterFunc(s.ctx, func() { _ = conn.Close() })()
			go io.Copy(io.Discard, conn)
			_, err = conn.Write(login)
			for i := 0; i < writesPerStep && err == nil; i++ {
				_, err = conn.Write(pings)
			}
			return err
		})
	}
}
