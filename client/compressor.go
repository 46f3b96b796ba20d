package client

import (
	"runtime"
	"sync"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
)

// compressor compresses full drafts, which are batches that have not been sent yet. It runs on up to GOMAXPROCS
// goroutines, which exist only while there is work. A draft that is not yet full is compressed by the connection's
// writer when that sends it. The Producer's lock guards the compressor.
type compressor struct {
	mu          *sync.Mutex
	codec       batch.Codec
	onFinished  func(*producerPartition) // called under the lock when a draft of the partition can be sent
	jobs        container.Deque[compressionJob]
	workerCount int
}

type compressionJob struct {
	part  *producerPartition
	draft *draftBatch
}

// queueDraft queues d for background compression, unless compression is off or d is already closed to further messages.
func (c *compressor) queueDraft(part *producerPartition, d *draftBatch) {
	if c.codec == batch.None || d.sealed {
		return
	}
	d.sealed, d.compressing = true, true
	c.jobs.Push(compressionJob{part, d})
	if c.workerCount < runtime.GOMAXPROCS(0) {
		c.workerCount++
		go c.runWorker()
	}
}

func (c *compressor) runWorker() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.jobs.Len() > 0 {
		job := c.jobs.Take()
		c.compress(job.draft)
		c.onFinished(job.part)
	}
	c.workerCount--
}

// compress closes d to further messages and compresses it. The caller holds the lock, which compress releases during
// the compression.
func (c *compressor) compress(d *draftBatch) {
	d.sealed, d.compressing = true, true
	c.mu.Unlock()
	d.compressed = d.builder.Finish(d.compressed[:0], c.codec)
	c.mu.Lock()
	d.compressing = false
}
