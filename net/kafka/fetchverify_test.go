package kafka

import (
	"bytes"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

const damageMark = "damaged bytes"

// awaitFiles repeats a read on new connections until at least that many values come from files.
func (b *testBroker) awaitFiles(count uint64, read func(*testConn)) {
	b.t.Helper()
	await.True(b.t, "a read uses sendfile", func() bool {
		c, before := b.dial(), b.kafka.Stats().SendfileBytes
		defer c.Close()
		read(c)
		return b.kafka.Stats().SendfileBytes-before >= count*backlogValueLen
	})
}

// startWithFiles returns a broker whose topic t has a backlog that is checkpointed, cached and known to be intact.
func startWithFiles(t *testing.T, o Options, count int) *testBroker {
	o.VerifiedSendfile = true
	b := startBroker(t, o)
	c := b.dial()
	c.create("t", 1)
	c.storeBacklog(count, 'a')
	b.restart()
	want := b.dial().wireBytes(int64(count))
	b.awaitFiles(uint64(count)/2, func(c *testConn) {
		if !bytes.Equal(c.wireBytes(int64(count)), want) {
			t.Fatal("the batches differ from those of the first read")
		}
	})
	return b
}

// damageValue changes the stored value at an offset of a backlog.
func (b *testBroker) damageValue(offset uint64) {
	header := be.AppendUint64(nil, offset+1)
	for _, path := range must(filepath.Glob(filepath.Join(b.dir, "topics", "1", "0", "*.mqs"))) {
		const firstRecord, sequenceAt, page = 4096, 16, 4096
		data := must(os.ReadFile(path))
		for at := firstRecord; at+page < len(data); {
			switch length := int(be.Uint32(data[at:])); {
			case length == 0:
				at += page - at%page
			case bytes.HasPrefix(data[at+sequenceAt:], header):
				f := must(os.OpenFile(path, os.O_WRONLY, 0))
				must(f.WriteAt([]byte(damageMark), int64(at+length/2)))
				f.Close()
				return
			default:
				at += 4 + length
			}
		}
	}
	b.t.Fatalf("no segment has offset %d", offset)
}

// expectStorageError requires intact messages from an offset on, and then the error.
func (c *testConn) expectStorageError(offset int64) {
	c.t.Helper()
	for {
		p := c.fetch(backlogRequest(offset, 1<<20))[0]
		if p.ErrorCode == api.ErrKafkaStorageError {
			return
		}
		if len(p.RecordBatches) == 0 || bytes.Contains(p.RecordBatches, []byte(damageMark)) {
			c.t.Fatalf("offset %d: error %d, and %d bytes or the damage", offset, p.ErrorCode, len(p.RecordBatches))
		}
		offset += int64(len(decode(c.t, p.RecordBatches)))
	}
}

func TestVerifiedSendfile_DamageAfterAnIntactReadIsNotServed(t *testing.T) {
	b := startWithFiles(t, Options{}, 20)
	b.damageValue(5)
	b.dial().expectStorageError(0)
}

func TestVerifiedSendfile_DamageAfterReadingAheadIsNotServed(t *testing.T) {
	b := startWithFiles(t, Options{}, 20)
	c := b.dial()
	next := b.startReadAhead(c)
	b.damageValue(uint64(next))
	if p := c.fetch(backlogRequest(next, twoValues))[0]; bytes.Contains(p.RecordBatches, []byte(damageMark)) {
		t.Error("the damage was served")
	}
	c.expectStorageError(0)
}

func TestVerifiedSendfile_DamageDuringAWaitForMinBytesIsNotServed(t *testing.T) {
	b := startWithFiles(t, Options{}, 6)
	c, req := b.dial(), backlogRequest(0, 1<<20)
	req.MinBytes, req.MaxWaitMillis = 7*backlogValueLen, 50_000
	c.send(req)
	await.True(t, "the response holds the backlog and waits", func() bool {
		used := b.usage(forFetch).Used
		return used > 6*backlogValueLen && used <= 7*backlogValueLen
	})
	b.damageValue(0)
	b.dial().storeBacklog(1, 'a')
	if bytes.Contains(c.receive(req).AppendTo(nil), []byte(damageMark)) {
		t.Error("the damage was served")
	}
}

func TestVerifiedSendfile_ASlowConsumerGetsACopy(t *testing.T) {
	b := startWithFiles(t, Options{}, 80)
	before := b.kafka.Stats().SendfileFallbacks
	c, req := b.stalledFetch()
	await.True(t, "the rest is copied", func() bool { return b.kafka.Stats().SendfileFallbacks > before })
	expectMarked(t, c.receive(req), 'a', 60)
}

func TestVerifiedSendfile_AResponseOutlivesItsTopic(t *testing.T) {
	b := startWithFiles(t, Options{}, 80)
	before := b.kafka.Stats().FetchedBytes
	c, req := b.stalledFetch()
	await.True(t, "the response is complete", func() bool { return b.kafka.Stats().FetchedBytes > before })
	b.dial().expect(&kmsg.DeleteTopicsRequest{TopicNames: []string{"t"}})
	await.True(t, "the segments are removed", func() bool {
		return len(must(filepath.Glob(filepath.Join(b.dir, "topics", "1", "0", "*.mqs")))) == 0
	})
	expectMarked(t, c.receive(req), 'a', 60)
}

func TestVerifiedSendfile_DamageWhileAConsumerStallsIsNotServed(t *testing.T) {
	b := startWithFiles(t, Options{}, 20)
	c, req := b.dial(), backlogRequest(0, 2<<20)
	req.MaxBytes = 2 << 20
	_ = c.Conn.(*net.TCPConn).SetReadBuffer(128 << 10)
	c.fetch(backlogRequest(20, 1)) // the broker has accepted the connection
	b.kafka.eachConn(func(c *conn) { _ = c.tcp.SetWriteBuffer(128 << 10) })
	before, size := b.kafka.Stats().SendfileFallbacks, make([]byte, sizePrefixLen)
	c.send(req)
	must(io.ReadFull(c, size))
	b.damageValue(18)
	await.True(t, "the rest is copied", func() bool { return b.kafka.Stats().SendfileFallbacks > before })
	// The connection ends, unless the copy came before the damage.
	got, _ := io.ReadAll(io.LimitReader(c, int64(be.Uint32(size))))
	if bytes.Contains(got, []byte(damageMark)) {
		t.Error("the damage was served")
	}
	b.dial().expectStorageError(0)
}

func TestVerifiedSendfile_ACopyIsVerifiedAndContinuesTheBody(t *testing.T) {
	f := must(os.Create(filepath.Join(t.TempDir(), "segment")))
	defer f.Close()
	body := record.Piece{FD: int(f.Fd()), FileOffset: 1, FileLen: 4, Checksum: crc32.Checksum([]byte("body"), castagnoli)}
	for stored, want := range map[string]error{"-body-": nil, "-bodY-": errFileChanged, "-bod": io.ErrUnexpectedEOF} {
		if err := os.WriteFile(f.Name(), []byte(stored), 0o600); err != nil {
			t.Fatal(err)
		}
		w := fetchWriter{
			s: new(Server), response: new(responseBuilder), fileVerifier: new(fileVerifier),
			unsentPieces: []record.Piece{body, body}, fileBytesSent: 3,
		}
		err := w.copyFileBodies()
		got := string(w.unsentPieces[0].Data) + string(w.unsentPieces[1].Data)
		if !errors.Is(err, want) || (err == nil && got != "ybody") {
			t.Errorf("%s: %q, %v", stored, got, err)
		}
		for i := range fetchesWithoutSendfile + 1 {
			parts := make([]partitionFetch, 1)
			w.fileVerifier.allowFileReads(parts)
			if parts[0].read.AllowFile != (i == fetchesWithoutSendfile) {
				t.Fatalf("fetch %d after the copy may use files: %v", i, parts[0].read.AllowFile)
			}
		}
	}
}

func TestVerifiedSendfile_AFollowerServesFilesButNoDamage(t *testing.T) {
	cluster := &rackCluster{peers: []Peer{{1, true, true}, {2, true, true}}}
	b := startWithFiles(t, Options{Nodes: threeNodes, Rack: "a", Cluster: cluster}, 20)
	b.follow(1, true)
	req := backlogRequest(0, twoValues)
	req.Rack = "a"
	b.awaitFiles(1, func(c *testConn) { c.expectBacklog(req, 'a', 20) })
	b.damageValue(0)
	b.dial().expectOutcome("a damaged follower", req, fetchOutcome{readFrom: 1})
}

func TestVerifiedSendfile_ServesASession(t *testing.T) {
	b := startWithFiles(t, Options{}, 20)
	open := func(c *testConn) *sessionConsumer {
		s := c.consume(0)
		s.req.Topics[0].Topic, s.maxBytes = "t", 1
		return s
	}
	b.awaitFiles(1, func(c *testConn) { open(c).gets("0:1", "0:1", "0:1", "0:1") })
	s := open(b.dial())
	s.gets("0:1", "0:1")
	b.damageValue(2)
	s.gets("0:error56")
}

func TestVerifiedSendfile_HidesAbortedAndOpenTransactions(t *testing.T) {
	b := startBroker(t, Options{VerifiedSendfile: true})
	c := b.dial()
	c.create("orders", 1)
	p := c.transactor("app", time.Hour)
	for _, mark := range "ccacac" {
		for range 3 {
			p.write(strings.Repeat(string(mark), backlogValueLen))
		}
		p.expect(p.end(mark == 'c'))
	}
	p.write(strings.Repeat("o", backlogValueLen))
	b.restart()
	b.awaitFiles(2, func(c *testConn) {
		var got []byte
		for next := int64(0); len(got) < 12; {
			req := fetchRequest("orders", next)
			req.IsolationLevel = readCommitted
			messages := decode(t, c.fetch(req)[0].RecordBatches)
			if len(messages) == 0 {
				break
			}
			for _, m := range messages {
				got, next = append(got, m.value[0]), m.offset+1
			}
		}
		if string(got) != strings.Repeat("c", 12) {
			t.Fatalf("the consumer got %q", got)
		}
	})
}
