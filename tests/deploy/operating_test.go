//go:build interop

package deploy

import "strings"

// upgrade follows the steps of an upgrade, to the package that is already installed.
func (o operator) upgrade() {
	const page = "operating/upgrade.md"
	o.follow(page, "2. ", nodeNames...)
	out := o.run(onABusyMachine.Replace(commands(o.t, page, "3. ")[0]))
	if tables := strings.Count("\n"+out, "\n0\t"); tables != 1+len(nodeNames) { // a wait that fails prints none
		o.t.Fatalf("the cluster was ready %d times:\n%s", tables, out)
	}
	for _, name := range nodeNames {
		o.hosts[name].run("test -s /var/log/mortarmq.log.1 && grep -q '^mortard ready' /var/log/mortarmq.log")
	}
	o.follow(page, "4. ", nodeNames...)
}

// diagnose runs the commands with which the manual examines a cluster.
func (o operator) diagnose() {
	// Two publishes replace each pause: the first has been timed when the second returns. The hosts have no Go.
	const shortcuts = `set -o pipefail
	mortarmq topics create probes >/dev/null
	sleep() { for n in 1 2; do mortarmq pub probes $n >/dev/null; done; }
	go() { test -s "${*: -1}"; }
	`
	script := shortcuts + commands(o.t, "operating/latency.md", "Look at the stages")[0]
	for _, heading := range []string{"1. ", "2. ", "3. ", "4. "} {
		script += commands(o.t, "operating/latency.md", heading)[0] // a later block needs a stall
	}
	script = strings.NewReplacer("seconds=10", "seconds=1", "^mortarmq_cpu_'", "^mortarmq_cpu_' || [ $? = 1 ]").
		Replace(script) // a host without cgroups has no such metrics
	out := o.run(script)
	for _, want := range []string{`shard="0" p99 \S+ max`, `stage="quorum" p99`, `peer="\d",shard="0" p99`} {
		mustMatch(o.t, "the output of p99", out, want)
	}
	o.run(strings.TrimSpace(commands(o.t, "operating/latency.md", "Ask for help")[0]) + " --duration 1s")
	o.run(commands(o.t, "operating/monitoring.md", "Health")[0] + `# => "healthy": true`)
	o.run(commands(o.t, "operating/troubleshooting.md", "A clock is wrong")[0] + "# => mortarmq_clock_skew_seconds")
}
