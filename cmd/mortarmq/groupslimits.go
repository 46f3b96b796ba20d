package main

import (
	"context"
	"encoding/json"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	clientadmin "github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// maxRatePerMinute is the highest rate limit that a broker accepts.
const maxRatePerMinute = 6_000_000

// limitFlags are the limits of a work queue.
type limitFlags struct {
	inFlight, rate string
	// implyShared is for groups set, which keeps an omitted --shared. The broker checks the limits before it does that.
	implyShared bool
	// implied is set once apply has added --shared.
	implied bool
	note    func(format string, args ...any)
}

func (l *limitFlags) add(inv *invocation.Invocation, f *pflag.FlagSet) {
	l.note = inv.Note
	f.StringVar(&l.inFlight, "max-in-flight", "",
		"`number` of jobs that all workers of a work queue may have together, up to 65535; 0 is no limit")
	f.StringVar(&l.rate, "max-rate", "",
		"`rate` of a work queue's deliveries, including retries, such as 10/s, 30/m or 1000/h; 0 is no limit")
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
		n, rounded, ok := parseRate(l.rate)
		if !ok {
			return exit.Usagef("--max-rate is %q: use a rate such as 10/s or 30/m, or 0 for no limit; "+
				"it must come to between 1 and %d per minute", l.rate, maxRatePerMinute)
		}
		if rounded {
			l.note("--max-rate %s is rounded down to %d/m, which is %d/h", l.rate, n, 60*n)
		}
		settings.MaxRatePerMinute = &n
	}
	if l.implyShared && settings.Shared == nil && (isLimit(settings.MaxInFlight) || isLimit(settings.MaxRatePerMinute)) {
		settings.Shared, l.implied = new(true), true
	}
	return nil
}

// checkImplied keeps a limit from turning a group without settings into a work queue, which cannot be undone.
func (l *limitFlags) checkImplied(ctx context.Context, c *client.Client, topic, group string) error {
	if !l.implied {
		return nil
	}
	text, err := c.GroupSettings(ctx, topic, group)
	if err != nil {
		return err
	}
	var current groupOrder
	if err := json.Unmarshal(text, &current); err != nil || current.Shared {
		return err
	}
	return exit.Refusedf("group %q is not a work queue, so it has no limits: leave them out, or pass --shared", group)
}

func isLimit(n *int) bool { return n != nil && *n > 0 }

// ratePattern allows two decimals, because a point before three digits may separate thousands.
var ratePattern = regexp.MustCompile(`^(\d+(?:\.\d\d?)?) */ *(s|sec|second|m|min|minute|h|hour)$`)

// parseRate converts a rate to a number per minute. It rounds down, so that the rate is never exceeded.
func parseRate(text string) (perMinute int, rounded, ok bool) {
	text = strings.ToLower(strings.TrimSpace(text))
	match := ratePattern.FindStringSubmatch(text)
	if match == nil {
		return 0, false, text == "0"
	}
	rate, _ := new(big.Rat).SetString(match[1]) // the pattern has checked it
	unitSeconds := map[byte]int64{'s': 1, 'm': 60, 'h': 3600}[match[2][0]]
	rate.Mul(rate, big.NewRat(60, unitSeconds))
	whole := new(big.Int).Quo(rate.Num(), rate.Denom())
	// A rate that rounds to 0 would remove the limit.
	if (whole.Sign() == 0 && rate.Sign() > 0) || rate.Cmp(big.NewRat(maxRatePerMinute, 1)) > 0 {
		return 0, false, false
	}
	return int(whole.Int64()), !rate.IsInt(), true
}
