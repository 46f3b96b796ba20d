package volume

import (
	"syscall"
	"time"
)

func (OS) Older(a, b string) bool {
	var statA, statB syscall.Stat_t
	if syscall.Stat(a, &statA) != nil || syscall.Stat(b, &statB) != nil {
		return false
	}
	return time.Unix(statA.Ctim.Unix()).Before(time.Unix(statB.Ctim.Unix()))
}
