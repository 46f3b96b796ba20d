package kafka

import (
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
)

// sentFiles has, by partition, the batches that a connection sent from files and whose successors the consumer has not
// asked for yet.
//
// Only the consumer verifies them. If it finds a wrong checksum, it asks for them again or disconnects. In both cases
// the broker reads them in the ordinary way, which verifies the file and reports the damage.
type sentFiles map[partitionKey]sentRange

// sentRange is the sequences from first up to, but not including, end.
type sentRange struct {
	topic      *coord.Topic
	first, end uint64
}

// maxSentFiles bounds a sentFiles, which would otherwise keep every partition that a connection has stopped reading.
const maxSentFiles = 4096

// allowFiles lets the reads of a planned response return file ranges, where the connection can send them.
func (c *conn) allowFiles() {
	f := &c.fetcher
	if !c.s.sendfile.Load() || !c.bareSocket() || f.follower.serving { // verifySentFiles needs the leader
		return
	}
	for i := range f.parts {
		p := &f.parts[i]
		p.read.AllowFile = p.first >= f.sentFiles[p.key()].end
		if p.read.AllowFile {
			delete(f.sentFiles, p.key())
		}
	}
}

// noteFiles records what a finished response has in files.
func (c *conn) noteFiles() {
	f := &c.fetcher
	for i := range f.parts {
		if p := &f.parts[i]; p.batches != nil && len(p.batches.files) > 0 {
			if len(f.sentFiles) >= maxSentFiles {
				clear(f.sentFiles)
			}
			f.sentFiles[p.key()] = sentRange{p.read.Topic, p.first, p.batches.fileEnd}
		}
	}
}

// verifySentFiles reads the sentFiles of a connection that has ended, and drops the records. The engine reports any
// damage that it finds.
func (c *conn) verifySentFiles() {
	f := &c.fetcher
	for key, sent := range f.sentFiles {
		p := fetchPart{read: engine.Read{
			Topic: sent.topic, Partition: key.partition, From: sent.first, MaxBytes: maxReadBytes, Sink: &f.reads,
		}}
		for r := &p.read; r.From < sent.end; r.From = r.Result.Next {
			c.View = c.s.opts.Broker.View()
			if c.View.Engine == nil || c.Context.Err() != nil {
				return
			}
			c.readAll([]*fetchPart{&p})
			if r.Release(); r.Code != 0 || r.Result.Next <= r.From {
				break
			}
		}
	}
}
