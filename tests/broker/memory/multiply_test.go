package memory

import (
	"cmp"
	"flag"
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness/site"
	"github.com/mortarmq/mortarmq/tests/harness/vm"
)

// A crowd multiplies one thing that clients can multiply.
type crowd struct {
	name string
	run  func(c *container, p port, n int)
	n    int
	// soak names the ports through which clients can do this. CI and the virtual machine have time for some of them.
	soak, ci, vm string
	// firstLimit is the container's limit when the broker starts, if it is not containerBytes.
	firstLimit int64
}

const allPorts = "native tls websocket kafka http rocketmq"

var crowds = []crowd{
	{name: "paused", run: pausedConsumers, n: 220, soak: allPorts, ci: "native kafka http", vm: "native websocket kafka"},
	{name: "few-paused", run: fewPausedConsumers, n: 60, soak: "http rocketmq"},
	{name: "pipelining", run: pipeliningProducers, n: 150, soak: allPorts, ci: "kafka", vm: "kafka"},
	{name: "lowered-limit", run: pipeliningProducers, n: 150, soak: "native kafka", vm: "kafka", firstLimit: 2048 * mib},
	{name: "uploads", run: slowUploads, n: 13, soak: "native kafka http rocketmq", vm: "native"},
	{name: "connections", run: idleConnections, n: 15_000, soak: allPorts},
	{name: "excess-connections", run: excessConnections, n: 15_000, soak: "tls websocket kafka rocketmq", ci: "websocket kafka"},
	{name: "partitions", run: waitingConsumers, n: 1000, soak: allPorts, ci: "kafka", vm: "kafka"},
	{name: "groups", run: manyGroups, n: 2000, soak: "native kafka http rocketmq", vm: "native"},
	{name: "topics", run: manyTopics, n: 1000, soak: "native kafka http"},
	{name: "compressed-publishes", run: compressedPublishes, n: 100, soak: "native tls websocket kafka rocketmq"},
	{name: "compressed-backlogs", run: compressedBacklogs, n: 100, soak: allPorts},
	{name: "compressed-jobs", run: compressedJobs, n: 100, soak: allPorts, ci: "kafka rocketmq"},
	{name: "compressed-searches", run: compressedSearches, n: 100, soak: "kafka http", ci: "kafka"},
}

// eachCrowd visits each crowd with each of the ports that portsOf names.
func eachCrowd(portsOf func(crowd) string, visit func(crowd, port)) {
	for _, cr := range crowds {
		for name := range strings.FieldsSeq(portsOf(cr)) {
			visit(cr, portNamed(name))
		}
	}
}

// multiply expects that a broker in 512 MiB serves, delays or clearly refuses each crowd, and starts again after a kill.
func multiply(t *testing.T, portsOf func(crowd) string) {
	eachCrowd(portsOf, func(cr crowd, p port) {
		t.Run(cr.name+"/"+p.name, func(t *testing.T) {
			c := startContainer(t, p, cmp.Or(cr.firstLimit, containerBytes))
			u := c.user(listeners[0], 0, plainDial)
			// These come first, because the crowd may leave no memory for them.
			c.createTopic("restarted", "restarted")
			check(t, u.publish(c.ctx, "restarted", numbered(0, 1000)))
			cr.run(c, p, cr.n)
			c.meters[0].sample()
			c.dismissCrowd()
			c.Restart()
			check(t, u.publish(c.ctx, "restarted", numbered(1, 1000)))
			web := portNamed("http").listener
			c.readBacklog(web, c.user(web, 0, plainDial), "restarted", "restarted", []int{1000, 1000})
			_, err := c.admin.DeleteGroup(c.ctx, "restarted", "restarted")
			check(t, err)
			check(t, c.admin.DeleteTopic(c.ctx, "restarted"))
		})
	})
}

func TestCrowds_StayWithinTheContainer(t *testing.T) {
	multiply(t, func(cr crowd) string { return cr.ci })
}

func TestSoakCrowds_StayWithinTheContainer(t *testing.T) {
	testsize.Soak(t)
	multiply(t, func(cr crowd) string { return cr.soak })
}

var vmCrowds = flag.String("crowds", "", "the crowds to run in the virtual machine, as in paused/kafka,connections")

func TestSoakVM_CrowdsKillNothingUnderCgroupV2(t *testing.T) {
	testsize.Soak(t)
	var names []string
	if *vmCrowds != "" {
		names = strings.Split(*vmCrowds, ",")
	} else {
		eachCrowd(func(cr crowd) string { return cr.vm }, func(cr crowd, p port) {
			names = append(names, cr.name+"/"+p.name)
		})
	}
	self, err := os.Executable()
	check(t, err)
	const test = "TestSoakCrowds_/^"
	vm.Run(t, self, site.Mortard(), "-test.run", test+strings.Join(names, "|"+test))
}
