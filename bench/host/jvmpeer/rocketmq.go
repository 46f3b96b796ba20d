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
	broker int
}

// StartRocketMQ starts RocketMQ and waits until it serves. With flush, it flushes messages before it responds.
func StartRocketMQ(ctx context.Context, o Options, flush bool) (*RocketMQ, error) {
	r := &RocketMQ{driver: driver{processes: newProcesses(o.Log)}}
	err := r.startAll(o, flush)
	if err == nil {
		_, err = r.call(ctx, "await", flushDiskType(flush))
	}
	if err != nil {
		r.Kill()
		return nil, err
	}
	return r, nil
}

func (r *RocketMQ) startAll(o Options, flush bool) error {
	jars, err := jvm.Jars(rocketPOM)
	if err != nil {
		return err
	}
	if err := writeRocketFiles(o.Dir, flush); err != nil {
		return err
	}
	ns, err := newNamespace(r.processes)
	if err != nil {
		return err
	}
	java := func(flags []string, program ...string) *exec.Cmd {
		cmd := ns.command(slices.Concat([]string{"java"}, flags, []string{
			"--add-opens=java.base/java.nio=ALL-UNNAMED", "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
			"--add-opens=java.base/jdk.internal.misc=ALL-UNNAMED", "--add-opens=java.base/jdk.internal.ref=ALL-UNNAMED",
			"-Duser.home=" + o.Dir, "-Drocketmq.home.dir=" + o.Dir, "-Djdk.net.hosts.file=hosts",
			"-Drmq.logback.configurationFile=logback.xml", "-Drocketmq.namesrv.addr=127.0.0.1:9876",
			"-Dtls.server.mode=disabled", "-cp", filepath.Join(jars, "*"),
		}, program)...)
		cmd.Dir = o.Dir
		return cmd
	}
	names := java([]string{"-Xmx256m", "-XX:TieredStopAtLevel=1"}, "org.apache.rocketmq.namesrv.NamesrvStartup")
	if err := r.start("RocketMQ's name server", names); err != nil {
		return err
	}
	broker := java(slices.Concat(heap(o.HeapMiB), rocketFlags), "org.apache.rocketmq.broker.BrokerStartup",
		"-c", "broker.conf")
	if err := r.start("RocketMQ's broker", broker); err != nil {
		return err
	}
	r.broker = broker.Process.Pid

	// A consumer that misses its first rebalance would wait 20 s for the next.
	client := java(append(heap(max(o.HeapMiB/2, 256)), "-XX:+UseParallelGC",
		"-Drocketmq.client.rebalance.waitInterval=200", "-Drocketmq.client.rebalance.minInterval=50"), "RocketLoad.java")
	return r.drive("RocketMQ's client", client)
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
		int64(job.LeadIn), int64(job.Duration))
	if err != nil {
		return load.Result{}, err
	}
	if len(n) < 3 {
		return load.Result{}, fmt.Errorf("RocketMQ's client replied with %d numbers, not 3 or more", len(n))
	}
	res := load.Result{Messages: n[0], Total: n[1], Elapsed: time.Duration(n[2])}
	if len(n) > 3 {
		res.Latency = load.NewHistogram()
		for _, ns := range n[3:] {
			load.Record(res.Latency, time.Duration(ns))
		}
	}
	progress.Add(res.Total)
	return res, nil
}
