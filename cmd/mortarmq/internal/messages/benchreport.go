package messages

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/benchtarget"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// reportRates are the rising rates of bench --report, in messages per second.
var reportRates = []float64{1000, 10_000, 50_000, 100_000, 200_000, 400_000, 800_000, 1_600_000}

// benchReport measures throughput, and then latency at each rate that the broker can take.
func benchReport(ctx context.Context, inv *invocation.Invocation, t benchtarget.Target, o *benchOptions) error {
	if err := os.MkdirAll(o.report, 0o755); err != nil {
		return exit.Usagef("--report: %v", err)
	}
	fastest, err := onBenchTopic(ctx, inv, t, o, benchAtFullSpeed)
	if fastest == nil || (err != nil && ctx.Err() == nil) {
		return err
	}
	throughput := benchreport.Table{Title: "Throughput", Columns: []string{"Phase", "msgs/s", "MB/s"}}
	for _, row := range fastest {
		throughput.Rows = append(throughput.Rows,
			[]string{row.Phase, benchreport.Number(toFloat(row.PerS)), benchreport.Number(toFloat(row.MBPerS))})
	}
	var rows []rateRow
	var points []benchreport.Point
	if err == nil {
		rows, points, err = benchRisingRates(ctx, inv, t, *o, toFloat(fastest[0].PerS))
	}
	report := &benchreport.Report{
		About:  fmt.Sprintf("mortarmq bench, messages of %d bytes, %s", o.size, time.Now().Format(time.RFC3339)),
		Tables: []benchreport.Table{throughput, benchreport.LatencyTable(points)}, Charts: benchreport.Charts(points)}
	for _, line := range t.Conditions() {
		report.About += "\n" + line
	}
	incomplete := incompleteNote(err)
	report.About = incomplete + report.About
	if err := report.Save(o.report); err != nil {
		return invocation.OutputError(err)
	}
	if !inv.Tabular() {
		return cmp.Or(err, invocation.PrintRows(inv, rows))
	}
	text := fmt.Sprintf("%s\n%sReport: %s\n", report.Text(), incomplete, filepath.Join(o.report, benchreport.PageFile))
	return cmp.Or(err, inv.Write([]byte(text)))
}

// incompleteNote returns the line that marks the report of a run that ended with err, or "" for nil.
func incompleteNote(err error) string {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, invocation.ErrInterrupted):
		return "INTERRUPTED: the last measurement may be incomplete, and higher rates were not measured.\n"
	}
	return fmt.Sprintf("INCOMPLETE: the run ended early: %v\n", err)
}

// benchRisingRates ends at the first rate that overloads the broker, or that is above its rate at full speed.
func benchRisingRates(ctx context.Context, inv *invocation.Invocation, t benchtarget.Target, o benchOptions,
	top float64,
) (all []rateRow, points []benchreport.Point, err error) {
	const shortfall = 0.05 // of the rate, beyond which the broker is overloaded
	overloaded := false
	for i := 0; i < len(reportRates) && err == nil && !overloaded && (i == 0 || reportRates[i] <= top); i++ {
		var rows []rateRow
		o.rate, o.consume = reportRates[i], true
		rows, err = onBenchTopic(ctx, inv, t, &o, benchAtRate)
		for j, row := range rows {
			overloaded = overloaded || toFloat(row.PerS) < (1-shortfall)*o.rate
			points = append(points, benchreport.Point{Load: benchreport.Count(o.rate) + "/s", System: t.Name(),
				Until: []string{benchreport.Publish, benchreport.Delivery}[j], Rate: o.rate, Latency: row.Latency,
				Overloaded: overloaded})
		}
		all = append(all, rows...)
	}
	return all, points, err
}

func toFloat(n json.Number) float64 {
	v, _ := n.Float64() // decimal made it
	return v
}
