package config

import (
	"encoding/json"
	"io"
	"testing"
)

func TestKafkaSendfile_IsAutoUnlessSetToABoolean(t *testing.T) {
	file := func(value string) string { return "--config=" + configFile(t, `{"kafka_sendfile": `+value+`}`) }
	for arg, want := range map[string]string{
		"--sendfile=false": `"auto"`, "--kafka-sendfile=auto": `"auto"`, file(`"auto"`): `"auto"`,
		"--kafka-sendfile": "true", "--kafka-sendfile=1": "true", file("true"): "true",
		"--kafka-sendfile=false": "false", file("false"): "false",
		"--kafka-sendfile=often": "", file(`"often"`): "", file("1"): "",
	} {
		var got []byte
		inv, err := Parse([]string{"--listen-client=127.0.0.1:0", "--listen-kafka=127.0.0.1:0", arg}, nil, io.Discard)
		if err == nil {
			got, err = json.Marshal(inv.Config.SafeSettings()["kafka_sendfile"])
		}
		if string(got) != want {
			t.Errorf("%s gives %s and error %v, want %s", arg, got, err, want)
		}
	}
}
