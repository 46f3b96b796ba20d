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
	out := o.run(strings.TrimSpace(commands(o.t, "operating/latency.md", "Find the cause")[0]) + " --duration 1s")
	mustMatch(o.t, "the output of mortarmq latency", out, `(?s)\d \(leader\).*Cause: `)
	o.run(strings.TrimSpace(commands(o.t, "operating/latency.md", "Ask for help")[0]) + " --duration 1s")
	o.run(commands(o.t, "operating/monitoring.md", "Health")[0] + `# => "healthy": true`)
	o.run(commands(o.t, "operating/troubleshooting.md", "A clock is wrong")[0] + "# => mortarmq_clock_skew_seconds")
}
