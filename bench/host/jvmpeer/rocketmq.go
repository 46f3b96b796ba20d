package jvmpeer

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

const rocketPOM = "bench/host/jvmpeer/rocketmq.pom.xml"

//go:embed RocketLoad.java
var rocketLoadSource string

// rocketFlags are those of RocketMQ's start script for brokers.
var rocketFlags = []string{
	"-server", "-XX:+UseG1GC", "-XX:G1HeapRegionSize=16m", "-XX:G1ReservePercent=25",
	"-XX:InitiatingHeapOccupancyPercent=30", "-XX:SoftRefLRUPolicyMSPerMB=0", "-XX:-OmitStackTraceInFastThrow",
	"-XX:MaxDirectMemorySize=15g", "-XX:-UseLargePages", "-XX:+IgnoreUnrecognizedVMOptions",
}

// InstallRocketMQ downloads RocketMQ unless it is cached, and returns its version. It fails if this machine cannot
// isolate it in a network namespace.
func InstallRocketMQ() (version string, err error) {
	if err := needPrograms("java", "javac", "unshare", "nsenter"); err != nil {
		return "", err
	}
	probe := newProcesses(os.DevNull)
	defer probe.Kill()
	if _, err := newNamespace(probe); err != nil {
		return "", errors.New("it runs only in a network namespace, which needs iproute2 and user namespaces")
	}
	dir, err := jvm.Jars(rocketPOM)
	if err != nil {
		return "", err
	}
	return jarVersion(dir, "rocketmq-broker")
}

// RocketMQ is a running name server and broker, with a Java program that loads them. RocketMQ listens on every
// interface whatever its settings say, so all three run in a network namespace that has only loopback.
// It implements load.Client.
type RocketMQ struct {
	driver
	options   Options
	namespace namespace
	classpath string
	broker    int
}

// StartRocketMQ starts RocketMQ and waits until it serves. With flush, it flushes messages before it responds.
func StartRocketMQ(ctx context.Context, o Options, flush bool) (*RocketMQ, error) {
	return startIsolated(ctx, o, flush, func(r *RocketMQ) error {
		if err := r.startBroker("org.apache.rocketmq.broker.BrokerStartup", "-c", "broker.conf"); err != nil {
			return err
		}
		return r.startClient("RocketLoad.java")
	})
}

// startIsolated prepares the files and the namespace, calls start, and waits until the client can use the broker.
func startIsolated(ctx context.Context, o Options, flush bool, start func(*RocketMQ) error) (*RocketMQ, error) {
	jars, err := jvm.Jars(rocketPOM)
	if err := errors.Join(err, writeRocketFiles(o.Dir, flush)); err != nil {
		return nil, err
	}
	r := &RocketMQ{driver: driver{processes: newProcesses(o.Log)}, options: o, classpath: filepath.Join(jars, "*")}
	r.namespace, err = newNamespace(r.processes)
	if err == nil {
		err = start(r)
	}
	if err == nil {
		_, err = r.call(ctx, "await", flushDiskType(flush))
	}
	if err != nil {
		r.Kill()
		return nil, err
	}
	return r, nil
}

func (r *RocketMQ) java(flags []string, program ...string) *exec.Cmd {
	dir := r.options.Dir
	cmd := r.namespace.command(slices.Concat([]string{"java"}, flags, []string{
		"--add-opens=java.base/java.nio=ALL-UNNAMED", "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
		"--add-opens=java.base/jdk.internal.misc=ALL-UNNAMED", "--add-opens=java.base/jdk.internal.ref=ALL-UNNAMED",
		"-Duser.home=" + dir, "-Drocketmq.home.dir=" + dir, "-Djdk.net.hosts.file=hosts",
		"-Drmq.logback.configurationFile=logback.xml", "-Drocketmq.namesrv.addr=127.0.0.1:9876",
		"-Dtls.server.mode=disabled", "-cp", r.classpath,
	}, program)...)
	cmd.Dir = dir
	return cmd
}

// startBroker starts a name server, and the program that has the broker.
func (r *RocketMQ) startBroker(program ...string) error {
	names := r.java([]string{"-Xmx256m", "-XX:TieredStopAtLevel=1"}, "org.apache.rocketmq.namesrv.NamesrvStartup")
	if err := r.start("RocketMQ's name server", names); err != nil {
		return err
	}
	broker := r.java(slices.Concat(heap(r.options.HeapMiB), rocketFlags), program...)
	if err := r.start("RocketMQ's broker", broker); err != nil {
		return err
	}
	r.broker = broker.Process.Pid
	return nil
}

func (r *RocketMQ) startClient(program ...string) error {
	// A consumer that misses its first rebalance would wait 20 s for the next.
	flags := append(heap(max(r.options.HeapMiB/2, 256)), "-XX:+UseParallelGC",
		"-Drocketmq.client.rebalance.waitInterval=200", "-Drocketmq.client.rebalance.minInterval=50")
	return r.drive("RocketMQ's client", r.java(flags, program...))
}

func flushDiskType(flush bool) string {
	if flush {
		return "SYNC_FLUSH"
	}
	return "ASYNC_FLUSH"
}

func writeRocketFiles(dir string, flush bool) error {
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	return errors.Join(
		writeLines(filepath.Join(dir, "hosts"), "127.0.0.1 localhost "+host),
		writeLines(filepath.Join(dir, "RocketLoad.java"), rocketLoadSource),
		writeLines(filepath.Join(dir, "logback.xml"), `<configuration>`,
			`<appender name="log" class="ch.qos.logback.core.ConsoleAppender">`,
			`<target>System.err</target><encoder><pattern>%d %p %.-200m%nopex%n</pattern></encoder></appender>`,
			`<root level="ERROR"><appender-ref ref="log"/></root></configuration>`),
		writeLines(filepath.Join(dir, "broker.conf"),
			"brokerName=bench", "brokerIP1=127.0.0.1", "listenPort=10911", "flushDiskType="+flushDiskType(flush),
			"storePathRootDir="+filepath.Join(dir, "store"), "registerNameServerPeriod=10000",
			// The defaults end a pull at 32 messages, and refuse a publish that has waited for 200 ms.
			"maxTransferCountOnMessageInMemory=16384", "maxTransferBytesOnMessageInMemory=4194304",
			"maxTransferCountOnMessageInDisk=16384", "maxTransferBytesOnMessageInDisk=4194304",
			"brokerFastFailureEnable=false", "osPageCacheBusyTimeOutMills=60000", "syncFlushTimeout=60000"))
}

// Brokers returns the broker's process id.
func (r *RocketMQ) Brokers() []int { return []int{r.broker} }

// Create implements load.Client.
func (r *RocketMQ) Create(ctx context.Context, t load.Topic) error {
	_, err := r.call(ctx, "create", t.Name, t.Partitions)
	return err
}

// Delete implements load.Client. It does nothing: deleting a topic would not free its share of the commit log.
func (r *RocketMQ) Delete(context.Context, load.Topic) error { return nil }

// Run implements load.Client. It adds to progress only at the end, and does not support keys.
func (r *RocketMQ) Run(ctx context.Context, job load.Job, progress *atomic.Uint64) (load.Result, error) {
	if job.Keyed {
		return load.Result{}, errors.New("the RocketMQ driver does not send keys")
	}
	n, err := r.call(ctx, job.Kind, job.Topic.Name, "g"+job.Group, job.Size, job.Count, int64(job.Rate),
		int64(job.LeadIn), int64(job.Duration), max(1, job.Producers), job.Workers, job.Handlers)
	if err != nil {
		return load.Result{}, err
	}
	if len(n) < 3 {
		return load.Result{}, fmt.Errorf("RocketMQ's client replied with %d numbers, not 3 or more", len(n))
	}
	res := load.Result{Messages: n[0], Total: n[1], Elapsed: time.Duration(n[2])}
	if len(n) > 3 {
		timed := load.Summarize(durations(n[3:]), res.Elapsed)
		res.Latency, res.Overloaded = timed.Latency, timed.Overloaded && job.Rate > 0
	}
	progress.Add(res.Total)
	return res, nil
}
