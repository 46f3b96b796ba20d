package jvmpeer

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

//go:embed KafkaLoad.java
var kafkaLoadSource string

// Producer is a JVM with Kafka's Java producer. One serves all brokers, so that each gets the same compiled client.
type Producer struct{ driver }

// InstallProducer is InstallKafka for a Producer, which also needs a compiler.
func InstallProducer() (version string, err error) {
	if err := needPrograms("javac"); err != nil {
		return "", err
	}
	return InstallKafka()
}

// StartProducer starts the JVM.
func StartProducer(o Options) (*Producer, error) {
	classpath, err := jvm.Classpath()
	if err := errors.Join(err, os.MkdirAll(o.Dir, 0o750),
		writeLines(filepath.Join(o.Dir, "KafkaLoad.java"), kafkaLoadSource),
		os.WriteFile(filepath.Join(o.Dir, "values"), events(), 0o600)); err != nil {
		return nil, err
	}
	cmd := exec.Command("java", append(heap(o.HeapMiB), "-XX:+UseParallelGC", "-Djava.io.tmpdir=.",
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", classpath, "KafkaLoad.java")...)
	cmd.Dir = o.Dir
	p := &Producer{driver{processes: newProcesses(o.Log)}}
	if err := p.drive("Kafka's Java producer", cmd); err != nil {
		p.Kill()
		return nil, err
	}
	return p, nil
}

// PID returns the JVM's process id.
func (p *Producer) PID() int { return p.list[0].cmd.Process.Pid }

// events returns 4 MiB of JSON objects with the same fields and random values.
func events() (text []byte) {
	states := []string{"created", "paid", "packed", "shipped", "returned"}
	for rng := rand.New(rand.NewPCG(1, 2)); len(text) < 4<<20; {
		text = fmt.Appendf(text, `{"order":"%016x","customer":%d,"state":%q,"currency":"EUR","cents":%d,"time":%d}`,
			rng.Uint64(), rng.IntN(1e6), states[rng.IntN(len(states))], rng.IntN(1e5), 1_700_000_000+len(text))
	}
	return text
}

// Client returns a client of the broker at addr, whose topics admin manages. It runs Publish jobs by duration, and
// Paced jobs. Its values are JSON text.
func (p *Producer) Client(addr string, admin load.Client) load.Client {
	return javaClient{admin, p, addr}
}

type javaClient struct {
	load.Client
	p    *Producer
	addr string
}

// Run implements load.Client. An error ends the JVM, because a reply may still be outstanding.
func (c javaClient) Run(ctx context.Context, job load.Job, progress *atomic.Uint64) (res load.Result, err error) {
	ctx, cancel := context.WithTimeout(ctx, job.LeadIn+job.Duration+2*time.Minute)
	defer cancel()
	before := progress.Load()
	run := func(d time.Duration) (err error) {
		res, err = c.run(ctx, job, d)
		res.Total = progress.Add(res.Messages) - before
		return err
	}
	_, err = c.p.call(ctx, "open", c.addr, job.Topic.Name, cmp.Or(job.Compression, "none"), job.Size)
	if err == nil {
		err = run(job.LeadIn)
	}
	if err == nil {
		err = job.Timed(func() error { return run(job.Duration) })
	}
	if err == nil {
		_, err = c.p.call(ctx, "close")
	}
	if err != nil {
		c.p.Kill()
	}
	return res, err
}

func (c javaClient) run(ctx context.Context, job load.Job, d time.Duration) (load.Result, error) {
	if job.Kind == load.Paced {
		n, err := c.p.call(ctx, job.Kind, job.Rate, job.Messages(d))
		return load.Summarize(durations(n), d), err
	}
	n, err := c.p.call(ctx, job.Kind, int64(d))
	if len(n) != 2 {
		return load.Result{}, cmp.Or(err, fmt.Errorf("%s replied with %d numbers, not 2", c.p.name, len(n)))
	}
	return load.Result{Messages: n[0], Elapsed: time.Duration(n[1])}, nil
}
