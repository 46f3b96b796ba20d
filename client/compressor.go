package client

import (
	"runtime"
	"sync"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
)

// compressor compresses full drafts on up to GOMAXPROCS goroutines, which exist only while there is work. A draft that
// is still filling is left to the connection's writer. The Producer's lock guards it.
type compressor struct {
	mu       *sync.Mutex
	codec    batch.Codec
	finished func(*partition) // called under the lock when a draft of the partition can be sent
	jobs     container.Deque[compression]
	workers  int
}

type compression struct {
	part  *partition
	draft *draft
}

// start has d compressed in the background, unless that is not wanted or has begun.
func (c *compressor) start(part *partition, d *draft) {
	if c.codec == batch.None || d.sealed {
		return
	}
	d.sealed, d.compressing = true, true
	c.jobs.Push(compression{part, d})
	if c.workers < runtime.GOMAXPROCS(0) {
		c.workers++
		go c.work()
	}
}

func (c *compressor) work() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.jobs.Len() > 0 {
		job := c.jobs.Take()
		c.compress(job.draft)
		c.finished(job.part)
	}
	c.workers--
}

// compress seals and compresses d. It releases the lock meanwhile.
func (c *compressor) compress(d *draft) {
	d.sealed, d.compressing = true, true
	c.mu.Unlock()
	d.compressed = d.builder.Finish(d.compressed[:0], c.codec)
	c.mu.Lock()
	d.compressing = false
}
