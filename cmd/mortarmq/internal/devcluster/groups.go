//go:build linux

package devcluster

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

// controlPlane is what cluster dev adds for several replica groups: etcd, the controller, and the registration of the
// groups. It runs mortarctl as an operator would, so mortarmq does not link etcd's client.
type controlPlane struct {
	etcd, mortarctl string                 // the programs
	endpoint        string                 // etcd's client address
	groups          []string               // the client addresses of each group
	admins          [][]string             // the admin addresses of each group
	kafka           bool                   // the groups form one Kafka cluster
	registration    atomic.Pointer[string] // its progress, for the controller's state
}

func groupName(index int) string { return "g" + strconv.Itoa(index+1) }

func newControlPlane(o options) (c *controlPlane, err error) {
	c = new(controlPlane)
	c.mortarctl, err = findProgram("mortarctl", o.mortarctl, "make build")
	if err != nil {
		return nil, err
	}
	c.etcd, err = findProgram("etcd", o.etcd, "make etcd")
	if err != nil {
		return nil, err
	}
	return c, nil
}

// addGroup names the nodes after their group and notes the group for registration.
func (c *controlPlane) addGroup(nodes []*process) {
	var addrs, admins []string
	for id, n := range nodes {
		n.name = fmt.Sprintf("%s/%d", groupName(len(c.groups)), id)
		addrs, admins = append(addrs, n.client), append(admins, n.admin)
	}
	c.groups, c.admins = append(c.groups, strings.Join(addrs, ",")), append(c.admins, admins)
}

// place returns the processes of etcd and the controller. Their ports follow those of the first broker.
func (c *controlPlane) place(ports *portReserver, dir string) ([]*process, error) {
	etcd := &process{name: "etcd", log: filepath.Join(dir, "etcd.log"), health: etcdHealth}
	controller := &process{name: "controller", client: "-", log: filepath.Join(dir, "controller.log"),
		health: c.controllerHealth}
	if err := ports.reserve(3, &etcd.client, &etcd.peer, &controller.admin); err != nil {
		return nil, err
	}
	c.endpoint, etcd.admin = etcd.client, etcd.client
	client, peer := "http://"+etcd.client, "http://"+etcd.peer
	etcd.argv = []string{
		c.etcd, "--name", "dev", "--data-dir", filepath.Join(dir, "etcd"),
		"--listen-client-urls", client, "--advertise-client-urls", client,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "dev=" + peer,
	}
	controller.argv = []string{c.mortarctl, "run", "--etcd", c.endpoint, "--listen", controller.admin}
	return []*process{etcd, controller}, nil
}

func etcdHealth(ctx context.Context, addr string) string {
	states := map[string]string{"true": "serving", "false": "unhealthy"}
	return states[healthField(ctx, "http://"+addr+"/health", "health")]
}

func (c *controlPlane) controllerHealth(ctx context.Context, addr string) string {
	state := healthOf(ctx, addr)
	if progress := c.registration.Load(); state != "" && progress != nil {
		state += ", " + *progress
	}
	return state
}

// startRegistering registers the groups in the background, retrying until they and etcd are up. stop ends that and
// waits for it.
func (c *controlPlane) startRegistering(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := range c.groups {
			c.registration.Store(new("registering " + groupName(i)))
			if !repeat(ctx, func() bool { return c.tryRegister(ctx, i) }) {
				return
			}
		}
		for i := range c.groups {
			if c.kafka && !repeat(ctx, func() bool { return c.tryJoinKafka(ctx, i) }) {
				return
			}
		}
		c.registration.Store(new("all groups registered"))
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// repeat calls try until it succeeds, and reports false if ctx ends first.
func repeat(ctx context.Context, try func() bool) bool {
	for !try() {
		if ctxtime.Sleep(ctx, pollInterval) != nil {
			return false
		}
	}
	return true
}

// tryJoinKafka makes the first group the home of a Kafka cluster, and any other a secondary.
func (c *controlPlane) tryJoinKafka(ctx context.Context, index int) bool {
	verb := "join-kafka"
	if index == 0 {
		verb = "set-home"
	}
	err := c.changeGroup(ctx, verb, index)
	if err != nil {
		c.registration.Store(new(fmt.Sprintf("%s %s: %v", verb, groupName(index), err)))
	}
	return err == nil
}

// tryRegister registers a group if it and etcd are up. An earlier attempt would show connection errors during a normal
// start.
func (c *controlPlane) tryRegister(ctx context.Context, index int) bool {
	healthy := func(admin string) bool { return healthField(ctx, "http://"+admin+"/healthz", "healthy") == "true" }
	if etcdHealth(ctx, c.endpoint) != "serving" || !slices.ContainsFunc(c.admins[index], healthy) {
		return false
	}
	err := c.register(ctx, index)
	if err != nil {
		c.registration.Store(new(fmt.Sprintf("registering %s: %v", groupName(index), err)))
	}
	return err == nil
}

// register adds a group. In a kept directory the group may be registered with the ports of an earlier run, which are
// then updated.
func (c *controlPlane) register(ctx context.Context, index int) error {
	err := c.changeGroup(ctx, "add", index, "--server", c.groups[index])
	if err != nil && c.changeGroup(ctx, "update", index, "--server", c.groups[index]) == nil {
		return nil
	}
	return err
}

// changeGroup runs a command of "mortarctl groups".
func (c *controlPlane) changeGroup(ctx context.Context, verb string, index int, flags ...string) error {
	args := append([]string{"groups", verb, groupName(index), "--etcd", c.endpoint}, flags...)
	cmd := exec.CommandContext(ctx, c.mortarctl, args...)
	cmd.Env = ownEnvironment()
	out, err := cmd.CombinedOutput()
	if err != nil {
		line, _, _ := bytes.Cut(out, []byte("\n"))
		return fmt.Errorf("%s (%w)", line, err)
	}
	return nil
}
