package kafka

import (
	"bytes"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// wireBytes returns the batches of topic t as they are on the wire.
func (c *testConn) wireBytes(count int64) (batches []byte) {
	for next := int64(0); next < count; {
		got := c.fetch(backlogRequest(next, 1<<20))[0].RecordBatches
		batches, next = append(batches, got...), next+int64(len(decode(c.t, got)))
	}
	return batches
}

// awaitSendfile fetches until the batch at offset 0 comes from its file. The connections stay open, because closing one
// makes the broker verify the file.
func (b *testBroker) awaitSendfile() {
	await.True(b.t, "a fetch uses sendfile", func() bool {
		c, before := b.dial(), b.kafka.Stats().SendfileBytes
		b.t.Cleanup(func() { c.Close() })
		c.fetch(backlogRequest(0, 1))
		return b.kafka.Stats().SendfileBytes > before
	})
}

func TestSendfile_GivesTheBytesOfAnOrdinaryFetch(t *testing.T) {
	b := startBroker(t, Options{Sendfile: true})
	admin := b.dial()
	admin.create("t", 1)
	admin.storeBacklog(5, 'a')
	tagged := []kmsg.Header{{Key: batch.TagHeader, Value: []byte("x")}} // such a batch has to be read
	admin.store("t", encode("none", []message{{time: 1, value: make([]byte, 50_000), headers: tagged}}))
	admin.storeBacklog(24, 'b')
	b.restart() // nothing is in memory now, and nothing is verified
	b.dial().wireBytes(30)
	before := b.kafka.Stats().SendfileBytes
	got := b.dial().wireBytes(30)
	if n := b.kafka.Stats().SendfileBytes - before; n < 5*backlogValueLen {
		t.Errorf("only %d bytes left by sendfile", n)
	}
	b.opts.Sendfile = false
	b.restart()
	for range 2 {
		if want := b.dial().wireBytes(30); !bytes.Equal(got, want) || b.kafka.Stats().SendfileBytes != 0 {
			t.Errorf("%d bytes from files, %d from memory; %+v", len(got), len(want), b.kafka.Stats())
		}
	}
}

// fetchDamaged damages the first batch of a backlog, and returns a connection that has received it from its file.
func (b *testBroker) fetchDamaged() *testConn {
	t, c := b.t, b.dial()
	c.create("t", 1)
	c.storeBacklog(30, 'a')
	b.awaitSendfile()
	for _, path := range must(filepath.Glob(filepath.Join(b.dir, "topics", "1", "0", "*.mqs")))[:1] {
		f := must(os.OpenFile(path, os.O_WRONLY, 0))
		must(f.WriteAt([]byte("rot"), 50_000))
		f.Close()
	}
	p := c.fetch(backlogRequest(0, 1))[0]
	if !bytes.Contains(p.RecordBatches, []byte("rot")) || validCRC(p.RecordBatches) {
		t.Fatalf("error %d and %d bytes, want the damaged batch and a wrong CRC", p.ErrorCode, len(p.RecordBatches))
	}
	return c
}

func TestSendfile_ARepeatedFetchFindsTheDamage(t *testing.T) {
	c := startBroker(t, Options{Sendfile: true}).fetchDamaged()
	if p := c.fetch(backlogRequest(0, 1))[0]; p.ErrorCode != api.ErrKafkaStorageError {
		t.Errorf("error %d and %d bytes", p.ErrorCode, len(p.RecordBatches))
	}
}

func TestSendfile_AClientThatDisconnectsHasTheDamageFound(t *testing.T) {
	b := startBroker(t, Options{Sendfile: true})
	b.fetchDamaged().Close()
	await.True(t, "the partition is quarantined", func() bool {
		return len(must(filepath.Glob(filepath.Join(b.dir, "topics", "1", "0", "quarantine-*")))) > 0
	})
	if p := b.dial().fetch(backlogRequest(0, 1))[0]; p.ErrorCode != api.ErrKafkaStorageError {
		t.Errorf("error %d and %d bytes", p.ErrorCode, len(p.RecordBatches))
	}
}

func validCRC(b []byte) bool {
	return be.Uint32(b[17:]) == crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli))
}

// Before version 12 nothing follows the last partition's batches.
func TestSendfile_AResponseMayEndInAFile(t *testing.T) {
	b := startBroker(t, Options{Sendfile: true})
	c := b.dial()
	c.create("t", 1)
	c.storeBacklog(30, 'a')
	b.awaitSendfile()
	before := b.kafka.Stats().SendfileBytes
	for offset := range int64(2) {
		req := backlogRequest(offset, 1)
		req.Version = 11
		if p := c.fetch(req)[0]; len(decode(t, p.RecordBatches)) != 1 {
			t.Fatalf("offset %d: error %d and %d bytes", offset, p.ErrorCode, len(p.RecordBatches))
		}
	}
	if b.kafka.Stats().SendfileBytes == before {
		t.Error("nothing left by sendfile")
	}
}

func TestSendfile_ADamagedRecordHeaderIsNotServed(t *testing.T) {
	b := startBroker(t, Options{Sendfile: true})
	c := b.dial()
	c.create("t", 1)
	c.storeBacklog(30, 'a')
	b.awaitSendfile()
	path := must(filepath.Glob(filepath.Join(b.dir, "topics", "1", "0", "*.mqs")))[0]
	f := must(os.OpenFile(path, os.O_WRONLY, 0))
	defer f.Close()
	const firstRecord, epochAt = 4096, 48 // no Kafka checksum covers the leader epoch
	must(f.WriteAt([]byte{1}, firstRecord+epochAt))
	if p := c.fetch(backlogRequest(0, 1))[0]; p.ErrorCode != api.ErrKafkaStorageError {
		t.Errorf("error %d and %d bytes; valid CRC: %v", p.ErrorCode, len(p.RecordBatches), validCRC(p.RecordBatches))
	}
}
