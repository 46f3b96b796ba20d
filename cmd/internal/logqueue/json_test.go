package logqueue

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"math"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/grpc/grpclog"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// jsonOf returns what write logs as JSON.
func jsonOf(write func(*slog.Logger)) string {
	var out strings.Builder
	write(slog.New(JSON.Handler(&out, slog.LevelDebug)))
	return out.String()
}

// decodeLine decodes a record, which must be one printable line within the limit.
func decodeLine(t *testing.T, line string) (record map[string]any) {
	t.Helper()
	body, complete := strings.CutSuffix(line, "\n")
	unprintable := strings.ContainsFunc(body, func(r rune) bool { return !unicode.IsPrint(r) })
	if !complete || unprintable || !utf8.ValidString(line) || len(line) > maxRecordBytes {
		t.Fatalf("not a printable line (%d bytes): %.200q", len(line), line)
	}
	if err := json.Unmarshal([]byte(line), &record); err != nil {
		t.Fatalf("%v: %.200q", err, line)
	}
	return record
}

func TestJSON_BeginsWithTheStableKeys(t *testing.T) {
	var out strings.Builder
	at := time.Date(2027, 1, 4, 10, 30, 0, 0, time.FixedZone("", 3600))
	r := slog.NewRecord(at, slog.LevelWarn, "hello", 0)
	r.Add("count", 2, logevent.LogDropped.Attr())
	h := JSON.Handler(&out, slog.LevelInfo).WithAttrs([]slog.Attr{slog.Int("shard", 1)})
	const want = `{"time":"2027-01-04T09:30:00.000Z","level":"WARN","msg":"hello","event":"log.dropped",` +
		`"shard":1,"count":2}` + "\n"
	if err := h.Handle(t.Context(), r); err != nil || out.String() != want {
		t.Errorf("got %s%v", &out, err)
	}
	if h.Enabled(t.Context(), slog.LevelDebug) {
		t.Error("the level is ignored")
	}
}

func TestJSON_HasTheValuesOfTheTextFormat(t *testing.T) {
	type nodeID uint8
	for want, args := range map[string][]any{
		`"n":-1,"u":18446744073709551615,"id":3`:  {"n", -1, "u", uint64(math.MaxUint64), "id", nodeID(3)},
		`"f":0.5,"big":1e+30,"ok":true`:           {"f", 0.5, "big", 1e30, "ok", true},
		`"nan":"NaN","inf":"+Inf"`:                {"nan", math.NaN(), "inf", math.Inf(1)},
		`"took":"301ms","month":"May"`:            {"took", 301 * time.Millisecond, "month", time.May},
		`"error":"no","errno":"broken pipe"`:      {"error", errors.New("no"), "errno", syscall.EPIPE},
		`"none":"<nil>","at":"<nil>"`:             {"none", nil, "at", (*time.Time)(nil)},
		`"remote":"10.0.0.7:5"`:                   {"remote", &net.TCPAddr{IP: net.IPv4(10, 0, 0, 7), Port: 5}},
		`"list":"[1 2]","bytes":"ab","text":"12"`: {"list", []int{1, 2}, "bytes", []byte("ab"), "text", "12"},
		`"since":"1970-01-01T00:00:01.000Z"`:      {"since", time.Unix(1, 0)},
		`"g.a":1`:                                 {slog.Group("g", "a", 1)},
		`"time_":"1s","a":1,"a_":2`:               {"time", time.Second, "a", 1, "a", 1, "a", 2},
	} {
		line := jsonOf(func(l *slog.Logger) { l.Debug("m", args...) })
		decodeLine(t, line)
		if !strings.HasSuffix(line, `"msg":"m",`+want+"}\n") {
			t.Errorf("got %swant %s", line, want)
		}
	}
}

func TestJSON_CutsAHugeRecordAndKeepsItValid(t *testing.T) {
	for _, unit := range []string{"x", "é", "😀", "\x00", `"`} {
		huge := strings.Repeat(unit, 100_000)
		line := jsonOf(func(l *slog.Logger) {
			l.Warn(huge, "stacks", huge, "after", "kept", logevent.LogDropped.Attr())
		})
		record := decodeLine(t, line)
		if !strings.HasSuffix(record["stacks"].(string), unit+"...") || len(line) < maxRecordBytes*3/4 ||
			record["after"] != "kept" || record["event"] != "log.dropped" {
			t.Errorf("%q: %d bytes that end with %s", unit, len(line), line[len(line)-60:])
		}
	}
	var many []any
	for i := range 1000 {
		many = append(many, fmt.Sprint(i), strings.Repeat("x", 100))
	}
	if record := decodeLine(t, jsonOf(func(l *slog.Logger) { l.Warn("m", many...) })); record["msg"] != "m" {
		t.Errorf("the message is %q", record["msg"])
	}
}

func FuzzJSON_TextStaysText(f *testing.F) {
	for _, text := range []string{
		"", "a\",\"level\":\"ERROR", "a\n{}\r\t\\", "\x1b[2J\x7f\u0085\u2028\U000e0001", "\xffé<",
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		record := decodeLine(t, jsonOf(func(l *slog.Logger) { l.Debug(text, "user", text) }))
		want := string([]rune(text))
		if len(text) < 1000 && (len(record) != 4 || record["msg"] != want || record["user"] != want) {
			t.Errorf("got %q", record)
		}
	})
}

func TestQueue_WritesLibrariesAndDropsAsJSON(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	synctest.Test(t, func(t *testing.T) {
		r := &reader{err: syscall.EPIPE}
		q := New(r)
		q.SetFormat(JSON)
		CaptureLibraries(q.Logger(slog.LevelInfo))
		log.Print("lost")
		synctest.Wait()
		r.set(0, nil)
		log.Print("from log\nin two lines")
		synctest.Wait()
		grpclog.Error("from gRPC")
		q.Close(FatalJSON(errors.New("one\ntwo")))

		var events []string
		for line := range strings.Lines(r.String()) {
			events = append(events, decodeLine(t, line)["event"].(string))
		}
		if strings.Join(events, " ") != "log.library log.dropped log.library log.fatal_error" {
			t.Errorf("the log has:\n%s", r)
		}
	})
}
