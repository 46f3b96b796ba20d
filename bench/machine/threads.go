package machine

import (
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// ThreadTimes is how long each thread of some processes has run, by the path of its schedstat (proc(5)).
type ThreadTimes map[string]time.Duration

// ReadThreadTimes leaves out the threads that end meanwhile.
func ReadThreadTimes(pids []int) ThreadTimes {
	times := ThreadTimes{}
	for _, pid := range pids {
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid)) // the pattern is valid
		for _, file := range files {
			text, _ := os.ReadFile(file) // empty if the thread has ended
			var ran time.Duration
			if _, err := fmt.Sscan(string(text), &ran); err == nil {
				times[file] = ran
			}
		}
	}
	return times
}

// BusiestSince returns the most that any one thread has run since an earlier reading.
func (t ThreadTimes) BusiestSince(before ThreadTimes) (most time.Duration) {
	for thread, ran := range t {
		most = max(most, ran-before[thread])
	}
	return most
}
