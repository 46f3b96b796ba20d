package jvm

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// clusterID is any 16 bytes in base64.
const clusterID = "bW9ydGFybXEtaW50ZXJvcA"

// Kafka is a running Apache Kafka: one process that is both broker and controller.
type Kafka struct {
	// Addr is host:port of the listener for clients, on the loopback interface.
	Addr string

	logPath string
	kill    context.CancelFunc
	exited  chan struct{}
}

// StartKafka starts a broker with its data in the empty directory dir, and waits until it serves. config holds server
// properties that add to or replace the defaults. The broker runs until Stop is called or ctx ends.
func StartKafka(ctx context.Context, dir string, config map[string]string) (*Kafka, error) {
	return StartKafkaWithListeners(ctx, dir, config)
}

// StartKafkaWithListeners is StartKafka with further listeners, such as "SSL://host:port", besides the one at Addr.
func StartKafkaWithListeners(
	ctx context.Context, dir string, config map[string]string, listeners ...string,
) (*Kafka, error) {
	classpath, err := Classpath()
	if err != nil {
		return nil, err
	}
	k := &Kafka{Addr: harness.LastingAddr(), logPath: filepath.Join(dir, "kafka.log"), exited: make(chan struct{})}
	listeners = append([]string{"PLAINTEXT://" + k.Addr}, listeners...)
	properties, err := writeProperties(dir, strings.Join(listeners, ","), config)
	if err != nil {
		return nil, err
	}
	storage := Program{classpath, "kafka.tools.StorageTool"}
	if _, err := storage.Output(ctx, "format", "--cluster-id", clusterID, "--config", properties); err != nil {
		return nil, err
	}
	log, err := os.Create(k.logPath)
	if err != nil {
		return nil, err
	}
	defer log.Close() // the process has its own descriptor
	ctx, k.kill = context.WithCancel(ctx)
	cmd := Program{classpath, "kafka.Kafka"}.Command(ctx, properties)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		k.kill()
		return nil, err
	}
	go func() {
		_ = cmd.Wait() // it ends only by being killed or by failing, and the log tells why
		close(k.exited)
	}()
	if err := k.awaitReady(); err != nil {
		k.Stop()
		return nil, err
	}
	return k, nil
}

func writeProperties(dir, listeners string, config map[string]string) (path string, err error) {
	controller := harness.LastingAddr()
	properties := map[string]string{
		"process.roles":             "broker,controller",
		"node.id":                   "1",
		"listeners":                 listeners + ",CONTROLLER://" + controller,
		"advertised.listeners":      listeners,
		"controller.listener.names": "CONTROLLER",
		"controller.quorum.voters":  "1@" + controller,
		"log.dirs":                  filepath.Join(dir, "data"),

		"offsets.topic.num.partitions":             "1",
		"offsets.topic.replication.factor":         "1",
		"transaction.state.log.num.partitions":     "1",
		"transaction.state.log.replication.factor": "1",
		"transaction.state.log.min.isr":            "1",
		"group.initial.rebalance.delay.ms":         "0",
		"broker.session.timeout.ms":                "120000", // a busy machine must not get the broker fenced

		"share.coordinator.state.topic.num.partitions":     "1",
		"share.coordinator.state.topic.replication.factor": "1",
		"share.coordinator.state.topic.min.isr":            "1",
	}
	maps.Copy(properties, config)
	var text strings.Builder
	for _, key := range slices.Sorted(maps.Keys(properties)) {
		fmt.Fprintf(&text, "%s=%s\n", key, properties[key])
	}
	path = filepath.Join(dir, "server.properties")
	return path, os.WriteFile(path, []byte(text.String()), 0o600)
}

// awaitReady waits for the client port, which Kafka opens only when it has caught up with its controller.
func (k *Kafka) awaitReady() error {
	const timeout = 5 * time.Minute
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); {
		if conn, err := net.DialTimeout("tcp", k.Addr, time.Second); err == nil {
			return conn.Close()
		}
		select {
		case <-k.exited:
			return fmt.Errorf("the Kafka broker ended before it was ready\n%s", k.Log())
		case <-time.After(50 * time.Millisecond):
		}
	}
	return fmt.Errorf("the Kafka broker is not ready after %v\n%s", timeout, k.Log())
}

// Stop kills the broker and waits until it is gone.
func (k *Kafka) Stop() {
	k.kill()
	<-k.exited
}

// Log returns the end of the broker's output.
func (k *Kafka) Log() string {
	text, err := os.ReadFile(k.logPath)
	if err != nil {
		return err.Error()
	}
	return string(text[max(0, len(text)-8<<10):])
}
