package config

import (
	"encoding/json"
	"io"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
)

func TestKafkaSendfile_IsAutoUnlessSetToABoolean(t *testing.T) {
	file := func(value string) string {
		return "--config=" + fixture.File(t, "mortard.json", `{"kafka_sendfile": `+value+`}`)
	}
	const auto, on, off = "[false,true]", "[true,false]", "[false,false]"
	for arg, want := range map[string]string{
		"--sendfile=false": auto, "--kafka-sendfile=auto": auto, file(`"auto"`): auto,
		"--kafka-sendfile": on, "--kafka-sendfile=1": on, file("true"): on,
		"--kafka-sendfile=false": off, file("false"): off,
		"--kafka-sendfile=often": "", file(`"often"`): "", file("1"): "",
	} {
		var got []byte
		inv, err := Parse([]string{"--listen-client=127.0.0.1:0", "--listen-kafka=127.0.0.1:0", arg}, nil, io.Discard)
		if err == nil {
			shown := inv.Config.SafeSettings()
			got, err = json.Marshal([]any{shown["kafka_sendfile"], shown["kafka_sendfile_auto"]})
		}
		if string(got) != want {
			t.Errorf("%s gives %s and error %v, want %s", arg, got, err, want)
		}
	}
}
