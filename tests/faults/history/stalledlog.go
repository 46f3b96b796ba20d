package history

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
)

const (
	logQueueMetric = "mortarmq_log_queue_bytes"
	// pipeFillBytes is more than a pipe holds by default, whatever the page size.
	pipeFillBytes = 2 << 20
)

// stalledLog stops the readers of the pipes to which the nodes of a replica group write their output.
type stalledLog struct{}

func (stalledLog) String() string { return "stall the log readers" }

func (stalledLog) prepare(d *deployment, g *replicaGroup) error {
	for _, n := range g.Nodes {
		reader, err := newLogReader(n.LogPath)
		if err != nil {
			return err
		}
		d.logReaders[n], n.Output = reader, reader.input
	}
	return nil
}

func (stalledLog) begin(ctx context.Context, r *run, g *replicaGroup) (func(context.Context) error, error) {
	for _, n := range g.Nodes {
		r.site.logReaders[n].stall()
	}
	end := func(context.Context) error {
		for _, n := range g.Nodes {
			r.site.logReaders[n].resume()
		}
		return nil
	}
	// Each new topic takes a new client and an audit record. Once a record waits in the leader's queue, a write to the
	// pipe is blocked, and the broker has served a client all the same.
	topics := 0
	err := retry(ctx, "logging to a full pipe", func() error {
		topics++
		_, err := r.site.mortarmq(ctx, g, "topics", "create", fmt.Sprint("audited-", topics), "--partitions", "1")
		if err := errors.Join(err, g.probe()); err != nil {
			return err
		}
		queued := readMetric(g.Nodes[g.lastLeader()], logQueueMetric)
		r.count(loggedToAFullPipe, int(queued))
		return when(queued == 0, errors.New("no record waits in the leader's queue"))
	})
	return end, err
}

// logReader copies a node's output from a pipe to its log file, through all its lives.
type logReader struct {
	input   *os.File
	copying sync.WaitGroup
	// gate is locked while the reader is stalled.
	gate    sync.Mutex
	stalled bool
}

func newLogReader(path string) (*logReader, error) {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return nil, err
	}
	output, input, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	l := &logReader{input: input}
	l.copying.Go(func() {
		defer file.Close()
		defer output.Close()
		for buf := make([]byte, 16<<10); ; {
			n, err := output.Read(buf)
			if err != nil {
				return
			}
			l.gate.Lock()
			_, _ = file.Write(bytes.ReplaceAll(buf[:n], []byte{0}, nil)) // a check that reads the log reports a gap
			l.gate.Unlock()
		}
	})
	return l, nil
}

// stall stops reading and fills the pipe with zeros, as a broker's own records would in time.
func (l *logReader) stall() {
	l.gate.Lock()
	l.stalled = true
	l.copying.Go(func() { _, _ = l.input.Write(make([]byte, pipeFillBytes)) }) // it fails only after close
}

func (l *logReader) resume() {
	if l.stalled {
		l.stalled = false
		l.gate.Unlock()
	}
}

// close copies what is left. The node must be dead.
func (l *logReader) close() error {
	l.resume()
	defer l.copying.Wait()
	return l.input.Close()
}
