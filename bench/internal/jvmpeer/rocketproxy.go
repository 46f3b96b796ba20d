package jvmpeer

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/rocketclients"
)

const rocketProxyPOM = "bench/internal/jvmpeer/rocketmq-proxy.pom.xml"

// RocketProxyAddr is where a RocketProxy serves gRPC.
const RocketProxyAddr = "127.0.0.1:8081"

//go:embed RocketAdmin.java
var rocketAdminSource string

// InstallRocketProxy downloads RocketMQ with its gRPC proxy unless it is cached, and returns its version.
func InstallRocketProxy() (version string, err error) {
	dir, err := jvm.Jars(rocketProxyPOM)
	if err != nil {
		return "", err
	}
	return jarVersion(dir, "rocketmq-proxy")
}

// RocketProxy is a name server, and a broker with SYNC_FLUSH that has the gRPC proxy in its own process. That is
// RocketMQ's local mode, which saves it a network hop.
type RocketProxy struct {
	*processes
	dir, jars string
	// PID is that of the broker and proxy.
	PID int
}

// StartRocketProxy starts RocketMQ in the caller's network namespace, which must come from rocketclients.Isolate.
// settings are further lines of broker.conf.
func StartRocketProxy(ctx context.Context, o Options, settings ...string) (r *RocketProxy, err error) {
	if !rocketclients.Isolated() {
		return nil, rocketclients.ErrNotIsolated
	}
	r = &RocketProxy{processes: newProcesses(o.Log), dir: o.Dir}
	r.jars, err = jvm.Jars(rocketProxyPOM)
	if err != nil {
		return nil, err
	}
	if err := r.writeFiles(settings); err != nil {
		return nil, err
	}
	if err := r.startAll(ctx, o.HeapMiB); err != nil {
		r.Kill()
		return nil, err
	}
	return r, nil
}

func (r *RocketProxy) writeFiles(settings []string) error {
	if err := writeRocketFiles(r.dir, true); err != nil {
		return err
	}
	conf := filepath.Join(r.dir, "broker.conf")
	common, err := os.ReadFile(conf)
	return errors.Join(err,
		writeLines(conf, append([]string{string(common)}, settings...)...),
		writeLines(filepath.Join(r.dir, "RocketAdmin.java"), rocketAdminSource),
		writeLines(filepath.Join(r.dir, "proxy.json"),
			`{"rocketMQClusterName": "DefaultCluster", "localServeAddr": "127.0.0.1"}`))
}

var smallJVM = []string{"-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"}

func (r *RocketProxy) startAll(ctx context.Context, heapMiB int) error {
	accepts := func(addr string) func() error {
		return func() error {
			conn, err := net.Dial("tcp", addr)
			if err == nil {
				err = conn.Close()
			}
			return err
		}
	}
	names := r.java(smallJVM, "org.apache.rocketmq.namesrv.NamesrvStartup")
	if err := r.start("RocketMQ's name server", names); err != nil {
		return err
	}
	if err := r.await(ctx, accepts("127.0.0.1:9876")); err != nil {
		return err
	}
	proxy := r.java(slices.Concat(heap(heapMiB), rocketFlags), "org.apache.rocketmq.proxy.ProxyStartup",
		"-pm", "local", "-bc", "broker.conf", "-pc", filepath.Join(r.dir, "proxy.json"), "-n", "127.0.0.1:9876")
	if err := r.start("RocketMQ's broker and proxy", proxy); err != nil {
		return err
	}
	r.PID = proxy.Process.Pid
	return r.await(ctx, accepts(RocketProxyAddr))
}

func (r *RocketProxy) java(flags []string, program ...string) *exec.Cmd {
	cmd := exec.Command("java", slices.Concat(flags, []string{
		"--add-opens=java.base/java.nio=ALL-UNNAMED", "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
		"--add-opens=java.base/jdk.internal.misc=ALL-UNNAMED", "--add-opens=java.base/jdk.internal.ref=ALL-UNNAMED",
		"-Duser.home=" + r.dir, "-Drocketmq.home.dir=" + r.dir, "-Djdk.net.hosts.file=hosts",
		"-Drmq.logback.configurationFile=logback.xml", "-Drocketmq.namesrv.addr=127.0.0.1:9876",
		"-cp", filepath.Join(r.jars, "*"),
	}, program)...)
	cmd.Dir, cmd.Env = r.dir, append(os.Environ(), "ROCKETMQ_HOME="+r.dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// RocketTopic describes a topic for Create. messageType is NORMAL, FIFO, DELAY or TRANSACTION.
func RocketTopic(name, messageType string, queues int) string {
	return fmt.Sprintf("topic,%s,%s,%d", name, messageType, queues)
}

// RocketGroup describes a consumer group for Create, with a second between attempts.
func RocketGroup(name string, ordered bool, attempts int) string {
	return fmt.Sprintf("group,%s,%t,%d", name, ordered, attempts)
}

// Create creates topics and groups.
func (r *RocketProxy) Create(things ...string) error {
	if out, err := r.java(smallJVM, append([]string{"RocketAdmin.java"}, things...)...).CombinedOutput(); err != nil {
		return fmt.Errorf("creating RocketMQ's topics and groups: %w\n%s", err, out)
	}
	return nil
}
