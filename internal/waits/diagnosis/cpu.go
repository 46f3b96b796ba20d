package diagnosis

import (
	"fmt"
	"time"
)

const (
	// A quota matters once it stops the process in minThrottledShare of its periods, and more than once.
	minThrottledShare = 0.02
	// Waits for a CPU matter once they add up to minWaitShare of the time, and to a multiple of the time that the
	// threads ran. The threads of a busy broker wait too, for each other, but about as long as they run.
	minWaitShare                   = 0.1
	mildWaitRatio, severeWaitRatio = 2, 6
	// Steal time matters from these shares of the CPU time that the host asked for. Idle CPUs ask for none, so their
	// number makes no difference. The demand counts as at least minDemandCPUs, because each wake-up of a nearly idle
	// host is charged a little steal time.
	mildStealShare, severeStealShare = 0.1, 0.25
	minDemandCPUs                    = 2
	// A thread that runs for minFullThreadShare of the time is a bottleneck, however many CPUs are idle.
	minFullThreadShare = 0.9
	// From minSaturatingShare of its CPUs on, the broker's threads mostly wait for each other.
	minSaturatingShare = 0.6
)

// CPUCounters are the kernel's counts of how a process got its CPU time. Those that the kernel lacks are 0.
type CPUCounters struct {
	CPUs   int   `json:"cpus" doc:"The number of CPUs on which the process may run"`
	RunUs  int64 `json:"run_us" doc:"The time for which its threads ran"`
	WaitUs int64 `json:"wait_us" doc:"The time for which its threads were runnable and waited for a CPU"`

	ThreadRunUs map[string]int64 `json:"thread_run_us,omitempty" doc:"The time for which each thread ran, by its id"`

	BusyUs  int64 `json:"busy_us,omitempty" doc:"The time for which the host's CPUs ran anything"`
	HostUs  int64 `json:"host_us" doc:"The time of all CPUs of the host, including idle and steal time"`
	StealUs int64 `json:"steal_us" doc:"The time that the hypervisor withheld from the host's CPUs"`

	QuotaPeriods     int64 `json:"quota_periods" doc:"The periods of a CPU quota in which the process ran"`
	ThrottledPeriods int64 `json:"throttled_periods" doc:"The periods in which the quota stopped it"`
	ThrottledUs      int64 `json:"throttled_us" doc:"The time for which the quota stopped it, summed over CPUs"`
}

// CPUUse describes how a process got its CPU time in an interval. The shares run from 0 to 1, except for WaitShare,
// which is summed over the threads.
type CPUUse struct {
	UsedShare, WaitShare, StealShare, ThrottledShare float64

	// withheldShare is the steal time as a share of the time that the host asked for, not of all its CPUs.
	withheldShare      float64
	busiestThreadShare float64
	// waitRatio is the time that the threads waited, divided by the time that they ran.
	waitRatio        float64
	throttledPeriods int64
	// lost is an upper bound of the time by which a lack of CPU time can have delayed any one thread.
	lost time.Duration
}

// Since returns the use since an earlier reading of the same process, which was taken elapsed ago.
func (c CPUCounters) Since(earlier CPUCounters, elapsed time.Duration) CPUUse {
	wait, steal := c.WaitUs-earlier.WaitUs, c.StealUs-earlier.StealUs
	busy := c.BusyUs - earlier.BusyUs
	minDemand := min(minDemandCPUs*elapsed.Microseconds(), c.HostUs-earlier.HostUs)
	withheld := ratio(steal, max(busy+steal, minDemand))
	u := CPUUse{
		withheldShare:    withheld,
		UsedShare:        ratio(c.RunUs-earlier.RunUs, elapsed.Microseconds()*int64(c.CPUs)),
		WaitShare:        ratio(wait, elapsed.Microseconds()),
		StealShare:       ratio(steal, c.HostUs-earlier.HostUs),
		waitRatio:        ratio(wait, c.RunUs-earlier.RunUs),
		throttledPeriods: c.ThrottledPeriods - earlier.ThrottledPeriods,
		lost:             micros(wait + int64(withheld*float64(minDemand)) + max(c.ThrottledUs-earlier.ThrottledUs, 0)),
	}
	u.ThrottledShare = ratio(u.throttledPeriods, c.QuotaPeriods-earlier.QuotaPeriods)
	for id, ran := range c.ThreadRunUs {
		share := ratio(ran-earlier.ThreadRunUs[id], elapsed.Microseconds())
		u.busiestThreadShare = max(u.busiestThreadShare, min(share, 1))
	}
	return u
}

func ratio(part, whole int64) float64 {
	if part <= 0 || whole <= 0 {
		return 0
	}
	return float64(part) / float64(whole)
}

// KeptWaiting reports whether the threads waited long for a CPU, whatever kept it from them.
func (u CPUUse) KeptWaiting() bool {
	return u.WaitShare >= minWaitShare && u.waitRatio >= mildWaitRatio
}

func (u CPUUse) saturated() bool { return u.UsedShare >= minSaturatingShare }

// shortage is a lack of CPU time.
type shortage struct {
	// phrase follows the name of the node.
	phrase, remedy string
	// severe is set if it delays requests for certain. A mild one only explains a delay that was measured.
	severe bool
}

// quotaShortage returns nil unless a quota stopped the process.
func (u CPUUse) quotaShortage() *shortage {
	if u.throttledPeriods <= 1 || u.ThrottledShare < minThrottledShare {
		return nil
	}
	return &shortage{
		phrase: fmt.Sprintf("was stopped by its CPU quota in %.0f%% of the periods", 100*u.ThrottledShare),
		remedy: "Remove the limit: limits.cpu in Kubernetes, --cpus in Docker, or CPUQuota= in systemd.",
		severe: true,
	}
}

// shortage returns what kept CPU time from the process, or nil.
func (u CPUUse) shortage() *shortage {
	if s := u.quotaShortage(); s != nil {
		return s
	}
	switch {
	case u.KeptWaiting() && !u.saturated() && u.withheldShare < severeStealShare:
		return &shortage{
			phrase: fmt.Sprintf("competes with other programs: it waited for a CPU %.0f times as long as it ran",
				u.waitRatio),
			remedy: "Find those programs with top. Move them, or give the broker its own CPUs or a higher CPU weight.",
			severe: u.waitRatio >= severeWaitRatio,
		}
	case u.withheldShare >= mildStealShare:
		return &shortage{
			phrase: fmt.Sprintf("lost %.0f%% of its host's busy CPU time to the hypervisor", 100*u.withheldShare),
			remedy: "Move it to a virtual machine with dedicated CPUs, or one that does not depend on CPU credits.",
			severe: u.withheldShare >= severeStealShare,
		}
	}
	return nil
}
