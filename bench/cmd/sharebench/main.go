// Command sharebench runs Kafka's share-consumer benchmark, kafka-share-consumer-perf-test, against one node of
// MortarMQ and one of Apache Kafka. Both have their default settings, so only MortarMQ flushes acknowledgements.
//
// It reports the second half of each run, which leaves out joining the group and most of the JVMs' compiling.
// Nothing else should run on the machine meanwhile.
package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/bench/internal/jvmpeer"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

const topic, group = "jobs", "workers"

type options struct {
	mortard, dir              string
	size, records, partitions int
	duration                  time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.mortard, "mortard", "bin/mortard", "the broker to measure")
	flag.StringVar(&o.dir, "dir", os.TempDir(), "where the brokers store their data")
	systems := flag.String("systems", "mortarmq,kafka", "the brokers to time")
	flag.IntVar(&o.size, "size", 100, "bytes of a record's value")
	flag.IntVar(&o.records, "records", 40_000_000, "the backlog")
	flag.IntVar(&o.partitions, "partitions", 1, "partitions of the topic")
	flag.DurationVar(&o.duration, "duration", 2*time.Minute, "how long to consume, unless the backlog ends sooner")
	flag.Parse()
	if flag.NArg() > 0 || o.size < 0 || o.records < 1 || o.partitions < 1 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	for system := range strings.SplitSeq(*systems, ",") {
		if err := o.measure(ctx, system); err != nil {
			fmt.Fprintf(os.Stderr, "sharebench: %s: %v\n", system, err)
			os.Exit(1)
		}
	}
}

type broker struct {
	addr string
	pid  int
	kill func()
}

func (o *options) start(ctx context.Context, system, dir string) (broker, error) {
	switch system {
	case "mortarmq":
		addr := harness.LastingAddr()
		d, err := harness.Start(ctx, harness.Options{
			Binary: o.mortard, DataDir: filepath.Join(dir, "data"), Config: map[string]any{"listen_kafka": addr},
		})
		if err != nil {
			return broker{}, err
		}
		fmt.Println("mortarmq: profiles are at", d.AdminAddr)
		return broker{addr, d.PID(), d.Kill}, nil
	case "kafka":
		k, err := jvmpeer.StartKafka(ctx, jvmpeer.Options{Dir: dir, Log: filepath.Join(dir, "log"), HeapMiB: 1024}, 1)
		if err != nil {
			return broker{}, err
		}
		return broker{k.Addr, k.Brokers()[0], k.Kill}, nil
	}
	return broker{}, errors.New("unknown system: use mortarmq or kafka")
}

func (o *options) measure(ctx context.Context, system string) error {
	dir, err := os.MkdirTemp(o.dir, "sharebench")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b, err := o.start(ctx, system, dir)
	if err != nil {
		return err
	}
	defer b.kill()
	if err := o.fill(ctx, b.addr); err != nil {
		return err
	}
	syscall.Sync() // writing the backlog back must not compete with the consumer
	samples, err := o.consume(ctx, b)
	if err != nil {
		return err
	} else if len(samples) < 4 {
		return errors.New("the run was too short to measure: raise -records or -duration")
	}
	last := samples[len(samples)-1]
	fmt.Printf("%s: second half %s; last quarter %s\n", system, last.since(samples[len(samples)/2]),
		last.since(samples[len(samples)*3/4-1]))
	return nil
}

// fill stores the backlog in batches of the Java producer's default size, and makes the group start before it.
func (o *options) fill(ctx context.Context, addr string) error {
	c, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.DefaultProduceTopic(topic), kgo.DisableClientMetrics(),
		kgo.ProducerBatchMaxBytes(int32(max(16<<10, 2*o.size))), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(32))
	if err != nil {
		return err
	}
	defer c.Close()
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{
		{Topic: topic, NumPartitions: int32(o.partitions), ReplicationFactor: 1},
	}
	created, err := create.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	earliest := kmsg.IncrementalAlterConfigsRequestResourceConfig{
		Name: "share.auto.offset.reset", Value: new("earliest"),
	}
	alter := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{earliest},
	}}}
	altered, err := alter.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	if err := kerr.ErrorForCode(cmp.Or(created.Topics[0].ErrorCode, altered.Resources[0].ErrorCode)); err != nil {
		return err
	}
	value, first := make([]byte, o.size), kgo.AbortingFirstErrPromise(c)
	for i := 0; i < o.records && ctx.Err() == nil; i++ {
		c.Produce(ctx, &kgo.Record{Value: value}, first.Promise())
	}
	return first.Err()
}

// sample is one progress report of the tool, with the broker's CPU time until then.
type sample struct {
	at      time.Time
	records float64
	cpu     time.Duration
}

func (s sample) since(from sample) string {
	n, elapsed := s.records-from.records, s.at.Sub(from.at).Seconds()
	return fmt.Sprintf("(%.1f s) %.0f records/s, %.2f µs of broker CPU each",
		elapsed, n/elapsed, float64((s.cpu-from.cpu).Microseconds())/n)
}

func (o *options) consume(ctx context.Context, b broker) (samples []sample, err error) {
	const recordsColumn = 5
	classpath, err := jvm.Classpath()
	if err != nil {
		return nil, err
	}
	tool := exec.CommandContext(ctx, "java", "-Xms512m", "-Xmx512m", "-XX:+UseParallelGC", "-cp", classpath,
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "org.apache.kafka.tools.ShareConsumerPerformance",
		"--bootstrap-server", b.addr, "--topic", topic, "--group", group, "--num-records", strconv.Itoa(o.records),
		"--timeout", "60000", "--show-detailed-stats", "--reporting-interval", "500")
	tool.Stderr, tool.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := tool.StdoutPipe()
	if err == nil {
		err = tool.Start()
	}
	if err != nil {
		return nil, err
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		columns := strings.Split(lines.Text(), ", ")
		if len(columns) <= recordsColumn || !strings.Contains(lines.Text(), "for share consumer") {
			continue
		}
		records, badNumber := strconv.ParseFloat(columns[recordsColumn], 64)
		usage, gone := harness.ReadUsage(b.pid)
		samples, err = append(samples, sample{time.Now(), records, usage.CPU()}), errors.Join(badNumber, gone)
		if err != nil || time.Since(samples[0].at) >= o.duration {
			_ = tool.Process.Kill()
			_ = tool.Wait()
			return samples, err
		}
	}
	return samples, tool.Wait()
}
