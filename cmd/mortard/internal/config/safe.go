package config

import (
	"reflect"
	"slices"
)

// safeText lists the text settings whose values may be shown to others. Numbers and switches are always safe. A new
// text setting stays hidden until it is added here.
var safeText = []string{
	"peers", "listen_client", "listen_peer", "listen_ws", "listen_kafka", "listen_rocketmq", "listen_admin",
	"kafka_addr", "admin_hosts", "ws_origins", "data_dir", "log_level", "log_format", "io_backend",
	"listen_kafka_external", "kafka_external_addr", "rack",
}

// SafeSettings returns the safe settings by key. Any other has the value "(hidden)" if it is set.
func (c *Config) SafeSettings() map[string]any {
	values := make(map[string]any, len(settings))
	inEffect := map[string]bool{
		"peer_tls": c.EncryptsPeers(), "admin_auth": c.AdminNeedsLogin(), "admin_tls": c.AdminUsesTLS(),
	}
	for _, s := range settings {
		value := reflect.ValueOf(s.field(c)).Elem()
		if b, ok := value.Interface().(AutoBool); ok { // programs read it as a boolean
			values[s.key], values[s.key+"_auto"] = b.or(inEffect[s.key]), b == Auto
		} else if s.safe(c) {
			values[s.key] = value.Interface()
		} else if value.Len() > 0 {
			values[s.key] = "(hidden)"
		}
	}
	return values
}

func (s *setting) safe(c *Config) bool {
	switch s.field(c).(type) {
	case *bool, *AutoBool, *int, *int64, *[]int:
		return true
	}
	return slices.Contains(safeText, s.key)
}
