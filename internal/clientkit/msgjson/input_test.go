package msgjson

import (
	"encoding/json"
	"errors"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/clientkit/dlq"
	"github.com/mortarmq/mortarmq/internal/textio"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestDecode_TakesTheFormsThatPeopleWrite(t *testing.T) {
	const header, noon = `"headers":[{"name":"b","value":"7"},{"name":"a"}]`, `"produced_at":"2026-01-31T12:00:00Z"`
	for written, plain := range map[string]string{
		`"value":{ "id": 12345678901234567890, "a": "<" }`:   `"value":"{\"id\":12345678901234567890,\"a\":\"<\"}"`,
		`"Value":1.50,"KEY":7,"id":8,"tag":9`:                `"value":"1.50","key":"7","id":"8","tag":"9"`,
		`"value":null,"key":null,"headers":null`:             `"null_value":"true"`,
		`"value":null,"value_base64":"_-8"`:                  `"value_base64":"/+8="`,
		`"value":"","headers":{"b":7,"a":null}`:              `"value":"",` + header,
		`"value":"","headers":[["b","7"],{"key":"a"}]`:       `"value":"",` + header,
		`"value":"","produced_at":1769860800`:                `"value":"",` + noon,
		`"value":"","produced_at":"1769860800000"`:           `"value":"",` + noon,
		`"value":"","produced_at":"2026-01-31 13:00 +01:00"`: `"value":"",` + noon,
		`"value":"","due_at":1769860800`:                     `"value":"","due_at":1769860800000`,
		`"value":"","delay_ms":"3.6e6"`:                      `"value":"","delay_ms":3600000`,
	} {
		got, err := Decode([]byte("{" + written + "}"))
		want, plainErr := Decode([]byte("{" + plain + "}"))
		got.Properties.Time = got.Properties.Time.UTC()
		if err != nil || plainErr != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s gives %+v, %v; want %+v, %v", written, got, err, want, plainErr)
		}
	}
}

func TestDecode_ReadsEveryFieldAndNamesTheOthers(t *testing.T) {
	m, err := Decode([]byte(`{"key":"k","value":"v\n","tag":"t","id":"i","delay_ms":1500,"produced_at":"1970-01-01T00:00:02Z",
		"headers":[{"name":"h","value":""}],"partition":3}`))
	p := m.Properties
	if err != nil || string(m.Key)+string(m.Value)+p.Tag+p.ID != "kv\nti" || m.Delay.Seconds() != 1.5 || p.Time.Unix() != 2 ||
		len(p.Headers) != 1 || p.Headers[0].Name != "h" || p.Headers[0].Value == nil {
		t.Errorf("got %+v, %v", m, err)
	}
	if !slices.Equal(m.Ignored, []string{"partition"}) {
		t.Errorf("ignored %q", m.Ignored)
	}
}

func TestDecode_TakesEveryFieldOfAnExport(t *testing.T) {
	for _, export := range []any{DeadLetter{}, Delayed{}} {
		for _, field := range reflect.VisibleFields(reflect.TypeOf(export)) {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if !field.Anonymous && !isOneOf(name, slices.Concat(inputFields, outputFields)...) {
				t.Errorf("the field %q of %T would be refused", name, export)
			}
		}
	}
}

func TestDecode_ACopyOfAnUndecidedTransactionKeepsItsDelay(t *testing.T) {
	l := dlq.Letter{Properties: client.Properties{Headers: []client.Header{{Name: batch.DelayHeader, Value: []byte("7")}}}}
	for reason, want := range map[deadletter.Reason]time.Duration{
		deadletter.ReasonUndecided: 7 * time.Millisecond, deadletter.ReasonRejected: 0,
	} {
		l.Envelope.Reason = reason
		text, _ := json.Marshal(DeadLetterOf(&l))
		if m, err := Decode(text); err != nil || m.Delay != want {
			t.Errorf("%s gives the delay %v, %v", text, m.Delay, err)
		}
	}
}

func TestDecode_RefusesWhatIsAmbiguous(t *testing.T) {
	for field, cause := range map[string]string{
		`"headers":{"name":"a","value":"b"}`: "one header or two", `"headers":{"a":["1","2"]}`: "is a list",
		`"headers":["a","b"]`: "header 1 is", `"headers":[null]`: "header 1 has no", `"tag":["a"]`: "single string",
		`"produced_at":"2026-01-31 12:00"`: "zone", `"produced_at":20260131`: "zone", `"produced_at":"5m"`: "zone",
		`"delay_ms":"1h"`: "milliseconds", `"delay_ms":"NaN"`: "milliseconds", `"delay_ms":3456000001`: "40 days",
		`"empty_key":"maybe"`: "true or false", `"key_base64":1234`: "not a string",
		`"Value":"b"`: "twice", `"delay_ms":60000,"delay_ms":0`: "twice",
		`"delay":5`: `"delay" is unknown: ` + DelayAdvice, `"delayMs":5`: DelayAdvice, `"deliver_at":5`: DelayAdvice,
		`"kye":1`: `did you mean "key"`, `"priority":1`: "use key, ", `"headers":[{"name":"h","valeu":1}]`: `mean "value"`,
		`"due_at":""`: "is empty", `"due_at":60000`: "seconds or milliseconds", `"due_at":1769860800,"delay_ms":1`: "both",
		`"cancelled":true`: "its copy would run", `"truncated":true`: "cut short",
		`"headers":{"mortarmq-delay-ms":5}`: "only Kafka",
	} {
		if _, err := Decode([]byte(`{"value":"",` + field + "}")); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%s gives %v, want %q", field, err, cause)
		}
	}
}

func split(text string) (objects []string, line uint64, err error) {
	var parts []textio.Part // one for each byte, so that the text is cut at every place
	for i, line := range strings.Split(text, "\n") {
		for _, c := range []byte(line) {
			parts = append(parts, textio.Part{Text: []byte{c}, Line: uint64(i + 1), Continues: true})
		}
		parts = append(parts, textio.Part{Line: uint64(i + 1)})
	}
	s := Splitter{Read: func() (part textio.Part, err error) {
		if len(parts) == 0 {
			return part, io.EOF
		}
		part, parts = parts[0], parts[1:]
		return part, nil
	}}
	for {
		object, err := s.Next()
		if err != nil {
			return objects, s.Line(), err
		}
		objects = append(objects, string(object))
	}
}

func TestSplitter_FindsObjectsAndTheLineOfAnError(t *testing.T) {
	for _, c := range []struct {
		text, want string
		badLine    uint64
	}{
		{"{}\n{} {}\n[]", "{}|{}|{}", 0},
		{"[{\"a\":\"}\\\"\"},\n{\"b\":\n{\"c\":[{}]}\n}]", "{\"a\":\"}\\\"\"}|{\"b\":\n{\"c\":[{}]}\n}", 0},
		{"{}\n{\"a\":1\n{}\n{}", "{}", 2},
		{"{}\n{\"a\":\"x\n\"}", "{}", 2},
		{"[{},\n{}", "{}|{}", 2},
		{"{}\n[[{}]]", "{}", 2},
		{"title\n{}", "", 1},
	} {
		objects, line, err := split(c.text)
		if strings.Join(objects, "|") != c.want || errors.Is(err, ErrSyntax) != (c.badLine != 0) || (c.badLine != 0 && line != c.badLine) {
			t.Errorf("%q gives %q and %v on line %d", c.text, objects, err, line)
		}
	}
}

func TestSplitter_ReadsNoMoreThanAMessageCanNeed(t *testing.T) {
	const mebibyte = 1 << 20
	for name, c := range map[string]struct {
		unit      string
		count     int
		mostRead  int
		wantError bool
	}{
		"a value of 100 MiB":          {"a", 100 * mebibyte, 25 * mebibyte, true},
		"the largest value in base64": {"AAAA", protocol.MaxValueLen / 3, MaxLine, false},
		"many escapes":                {`\u0000`, 5 * mebibyte, MaxLine, false},
	} {
		block, left, read := []byte(strings.Repeat(c.unit, 1024)), c.count, 0
		s := Splitter{Read: func() (textio.Part, error) {
			part := textio.Part{Text: block[:min(left, 1024)*len(c.unit)], Line: 1, Continues: true}
			switch {
			case read == 0:
				part.Text = []byte(`{"value":"`)
			case left == 0:
				part.Text, part.Continues = []byte(`"}`), false
			default:
				left -= min(left, 1024)
			}
			read += len(part.Text)
			return part, nil
		}}
		if _, err := s.Next(); (err != nil) != c.wantError || read > c.mostRead {
			t.Errorf("%s: %v after %d bytes", name, err, read)
		}
	}
}

func FuzzSplitAndDecode(f *testing.F) {
	f.Add(`[{"value":{"a":[1]},"headers":{"a":null}},` + "\n" + `{"value":null,"headers":[["a",1],{"key":"b"}],"produced_at":1e9}]`)
	f.Fuzz(func(t *testing.T, text string) {
		objects, _, _ := split(text)
		for _, object := range objects {
			if !strings.Contains(text, object) {
				t.Fatalf("%q is not in the input", object)
			}
			_, _ = Decode([]byte(object)) // must not panic
		}
	})
}
