package broker

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/health"
	"github.com/mortarmq/mortarmq/engine"
)

func TestHealthLog_LogsEachChangeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var out bytes.Buffer
		const well = ""
		var state atomic.Value
		state.Store(well)
		go logHealthChanges(ctx, slog.New(slog.NewTextHandler(&out, nil)), func() health.Report {
			return health.Standalone(engine.Health{Restriction: state.Load().(string)})
		})
		for _, next := range []string{well, "but publishes are refused: the disk is nearly full", well} {
			synctest.Wait()
			state.Store(next)
			time.Sleep(3 * healthLogInterval)
		}
		cancel()
		synctest.Wait()
		lines := strings.Split(strings.TrimSpace(out.String()), "\n")
		if len(lines) != 2 || !strings.Contains(lines[0], "WARN") || !strings.Contains(lines[0], "nearly full") || !strings.Contains(lines[1], "INFO") {
			t.Errorf("the log says %s", out.String())
		}
	})
}
