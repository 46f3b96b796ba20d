package peerwire

import (
	"encoding/binary"
	"math"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// maxDevices is the most devices in a message. The logs of any others count as being on the fullest.
const maxDevices = math.MaxUint8

// appendDevices appends the devices that end the body of a MESSAGE, each as:
//
//	full u8 | room u64 | count u16 | count * log u16
func appendDevices(b []byte, devices []replica.DeviceSpace) []byte {
	for _, d := range devices {
		var full byte
		if d.Full {
			full = 1
		}
		b = binary.BigEndian.AppendUint64(append(b, full), d.Room)
		b = binary.BigEndian.AppendUint16(b, uint16(len(d.Logs)))
		for _, log := range d.Logs {
			b = binary.BigEndian.AppendUint16(b, uint16(log))
		}
	}
	return b
}

// decodeDevices decodes count devices, which must fill b.
func decodeDevices(b []byte, count int) (devices []replica.DeviceSpace, err error) {
	r := newBodyReader(b)
	for len(devices) < count && !r.Bad {
		full := r.U8()
		d := replica.DeviceSpace{Space: replica.Space{Full: full == 1, Room: r.U64()}}
		for logs := int(r.U16()); len(d.Logs) < logs && !r.Bad; {
			d.Logs = append(d.Logs, int(r.U16()))
		}
		r.Bad = r.Bad || full > 1
		devices = append(devices, d)
	}
	if r.Bad || len(r.Rest) > 0 {
		return nil, malformedError(KindMessage, "its list of devices is invalid")
	}
	return devices, nil
}
