package main

import (
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	clientadmin "github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// maxRatePerMinute is the highest rate limit that a broker accepts.
const maxRatePerMinute = 6_000_000

// limitFlags are the limits of a work queue.
type limitFlags struct {
	inFlight, rate string
	// implyShared is for groups set, which keeps an omitted --shared. The broker checks the limits before it does that.
	implyShared bool
}

func (l *limitFlags) add(f *pflag.FlagSet) {
	f.StringVar(&l.inFlight, "max-in-flight", "",
		"`number` of jobs that all workers of a work queue may have together, up to 65535; 0 is no limit")
	f.StringVar(&l.rate, "max-rate", "",
		"`rate` of a work queue's deliveries, including retries, such as 10/s or 30/m; 0 is no limit")
}

// apply sets the limits that were given.
func (l *limitFlags) apply(f *pflag.FlagSet, settings *clientadmin.GroupSettings) error {
	if f.Changed("max-in-flight") {
		n, err := strconv.ParseUint(l.inFlight, 10, 16)
		if err != nil {
			return exit.Usagef("--max-in-flight is %q: use 1 to %d, or 0 for no limit", l.inFlight, math.MaxUint16)
		}
		settings.MaxInFlight = new(int(n))
	}
	if f.Changed("max-rate") {
		n, ok := parseRate(l.rate)
		if !ok {
			return exit.Usagef("--max-rate is %q: use a rate such as 10/s or 30/m, or 0 for no limit; "+
				"it must come to a whole number per minute, from 1 to %d", l.rate, maxRatePerMinute)
		}
		settings.MaxRatePerMinute = &n
	}
	if l.implyShared && settings.Shared == nil && (isLimit(settings.MaxInFlight) || isLimit(settings.MaxRatePerMinute)) {
		settings.Shared = new(true)
	}
	return nil
}

func isLimit(n *int) bool { return n != nil && *n > 0 }

// ratePattern allows two decimals, because a point before three digits may separate thousands.
var ratePattern = regexp.MustCompile(`^(\d+(?:\.\d\d?)?) */ *(s|sec|second|m|min|minute|h|hour)$`)

// parseRate converts a rate to a number per minute. It never rounds.
func parseRate(text string) (perMinute int, ok bool) {
	text = strings.ToLower(strings.TrimSpace(text))
	match := ratePattern.FindStringSubmatch(text)
	if match == nil {
		return 0, text == "0"
	}
	rate, _ := new(big.Rat).SetString(match[1]) // the pattern has checked it
	unitSeconds := map[byte]int64{'s': 1, 'm': 60, 'h': 3600}[match[2][0]]
	rate.Mul(rate, big.NewRat(60, unitSeconds))
	if !rate.IsInt() || rate.Cmp(big.NewRat(maxRatePerMinute, 1)) > 0 {
		return 0, false
	}
	return int(rate.Num().Int64()), true
}
