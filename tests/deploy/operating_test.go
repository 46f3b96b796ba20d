//go:build interop

package deploy

import (
	"strings"

	"github.com/mortarmq/mortarmq/internal/doctest"
)

// restartEveryNode follows the rolling restart.
func (o operator) restartEveryNode() {
	out := o.run(commands(o.t, "upgrade.md", "Rolling restart")[0])
	if tables := strings.Count("\n"+out, "\n0\t"); tables != 1+len(nodeNames) { // a wait that fails prints none
		o.t.Fatalf("the cluster was ready %d times:\n%s", tables, out)
	}
	for _, name := range nodeNames {
		o.hosts[name].run("test -s /var/log/mortarmq.log.1 && grep -q '^mortard ready' /var/log/mortarmq.log")
	}
}

// diagnose runs the commands with which the manual examines a cluster.
func (o operator) diagnose() {
	// Two publishes replace each pause: the first has been timed when the second returns. The hosts have no Go.
	const shortcuts = `set -o pipefail
	mortarmq topics create probes >/dev/null
	sleep() { for n in 1 2; do mortarmq pub probes $n >/dev/null; done; }
	go() { test -s "${*: -1}"; }
	`
	script := shortcuts + commands(o.t, "latency.md", "Look at the stages")[0]
	for _, heading := range []string{"1. ", "2. ", "3. ", "4. "} {
		script += commands(o.t, "latency.md", heading)[0] // a later block needs a stall
	}
	script = strings.NewReplacer("seconds=10", "seconds=1", "^mortarmq_cpu_'", "^mortarmq_cpu_' || [ $? = 1 ]").
		Replace(script) // a host without cgroups has no such metrics
	out := o.run(script)
	for _, want := range []string{`shard="0" p99 \S+ max`, `stage="quorum" p99`, `peer="\d",shard="0" p99`} {
		mustMatch(o.t, "the output of p99", out, want)
	}
	o.run(strings.TrimSpace(commands(o.t, "latency.md", "Ask for help")[0]) + " --duration 1s")
	o.run(commands(o.t, "monitoring.md", "Health")[0] + `# => "healthy": true`)
	clocks := shellBlock.FindStringSubmatch(readFile(o.t, doctest.Root(o.t), "docs", "operating", "clocks.md"))
	o.run(clocks[1] + "# => mortarmq_clock_skew_seconds")
	o.run(strings.ReplaceAll(commands(o.t, "backup.md", "Back up")[0], "/backup/mortarmq", "backup"))
}
