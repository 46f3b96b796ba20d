package jvmpeer

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

// grpcClientPOM pins Apache's gRPC client for Java.
const grpcClientPOM = "tests/harness/rocketclients/programs/pom.xml"

//go:embed RocketGRPCLoad.java
var grpcLoadSource string

// InstallRocketGRPC is InstallRocketMQ together with Apache's gRPC client.
func InstallRocketGRPC() (version string, err error) {
	if _, err := jvm.Jars(grpcClientPOM); err != nil {
		return "", err
	}
	return InstallRocketMQ()
}

// StartRocketProxy is StartRocketMQ with the gRPC client. The proxy runs in the broker's process, which is the faster
// of its two modes.
func StartRocketProxy(ctx context.Context, o Options, flush bool) (*RocketMQ, error) {
	return startIsolated(ctx, o, flush, func(r *RocketMQ) error {
		const config = `{"rocketMQClusterName": "DefaultCluster", "enableTopicMessageTypeCheck": false}`
		if err := writeLines(filepath.Join(o.Dir, "proxy.json"), config); err != nil {
			return err
		}
		if err := r.startBroker("org.apache.rocketmq.proxy.ProxyStartup",
			"-pm", "local", "-bc", "broker.conf", "-pc", "proxy.json"); err != nil {
			return err
		}
		return r.startGRPCClient(ctx)
	})
}

// StartMortard is StartRocketProxy with a mortard in RocketMQ's place. The client may run only in a namespace, so it
// cannot reach the mortard that the other clients share.
func StartMortard(ctx context.Context, o Options, binary string, settings map[string]any) (*RocketMQ, error) {
	const admin = "127.0.0.1:7190"
	return startIsolated(ctx, o, true, func(r *RocketMQ) error {
		config := map[string]any{"data_dir": filepath.Join(o.Dir, "data"), "listen_client": "127.0.0.1:7188",
			"listen_admin": admin, "listen_rocketmq": "127.0.0.1:8081"}
		maps.Copy(config, settings)
		text, err := json.Marshal(config)
		path := filepath.Join(o.Dir, "mortard.json")
		if err := errors.Join(err, os.WriteFile(path, text, 0o600)); err != nil {
			return err
		}
		broker := r.namespace.command(binary, "--config", path)
		if err := r.start("mortard", broker); err != nil {
			return err
		}
		r.broker = broker.Process.Pid
		return r.startGRPCClient(ctx, "http://"+admin+"/api/v1/topics/")
	})
}

func (r *RocketMQ) startGRPCClient(ctx context.Context, args ...string) error {
	jars, err := jvm.Jars(grpcClientPOM)
	if err := errors.Join(err, writeLines(filepath.Join(r.options.Dir, "RocketGRPCLoad.java"), grpcLoadSource)); err != nil {
		return err
	}
	// The client's jar comes first, since the proxy's jars have other versions of some of its classes.
	r.classpath = ".:" + filepath.Join(jars, "*") + ":" + r.classpath
	compile := exec.CommandContext(ctx, "javac", "-proc:none", "-cp", r.classpath, "RocketGRPCLoad.java")
	compile.Dir = r.options.Dir
	if out, err := compile.CombinedOutput(); err != nil {
		return errors.Join(err, errors.New(string(out)))
	}
	return r.startClient(append([]string{"RocketGRPCLoad"}, args...)...)
}
