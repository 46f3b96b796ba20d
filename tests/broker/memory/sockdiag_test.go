package memory

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"
)

// A tcpSocket is the kernel's account of one socket.
type tcpSocket struct {
	local netip.AddrPort
	// inode is 0 before the socket is accepted, and after it is closed.
	inode uint32
	// receiveBytes includes what the socket has been charged in advance.
	receiveBytes, sendBytes int64
}

// These are the structures of linux/inet_diag.h. See sock_diag(7).
type (
	diagSocketID struct {
		LocalPort, RemotePort [2]byte
		Local, Remote         [16]byte
		Interface             uint32
		Cookie                [2]uint32
	}
	diagRequest struct {
		Header                          unix.NlMsghdr
		Family, Protocol, Extensions, _ uint8
		States                          uint32
		ID                              diagSocketID
	}
	diagMessage struct {
		Family, State, Timer, Retransmits            uint8
		ID                                           diagSocketID
		Expires, ReceiveQueue, SendQueue, UID, Inode uint32
	}
)

// diagMemoryInfo is INET_DIAG_SKMEMINFO.
const diagMemoryInfo = 7

// listTCPSockets returns the IPv4 sockets that can hold memory.
func listTCPSockets() (sockets []tcpSocket, err error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	request := diagRequest{
		Header: unix.NlMsghdr{Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST | unix.NLM_F_DUMP},
		Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, Extensions: 1 << (diagMemoryInfo - 1),
		States: ^uint32(1 << unix.BPF_TCP_TIME_WAIT),
	}
	request.Header.Len = uint32(binary.Size(request))
	encoded, err := binary.Append(nil, binary.NativeEndian, request)
	if err != nil {
		return nil, err
	}
	if _, err := unix.Write(fd, encoded); err != nil {
		return nil, err
	}
	for buffer := make([]byte, 64<<10); ; {
		n, err := unix.Read(fd, buffer)
		if err != nil {
			return nil, err
		}
		messages, err := syscall.ParseNetlinkMessage(buffer[:n])
		if err != nil {
			return nil, err
		}
		for _, m := range messages {
			if m.Header.Type == unix.NLMSG_DONE || m.Header.Type == unix.NLMSG_ERROR {
				if code := int32(binary.NativeEndian.Uint32(m.Data)); code < 0 {
					return nil, fmt.Errorf("sock_diag: %w", unix.Errno(-code))
				}
				return sockets, nil
			}
			socket, err := parseTCPSocket(m.Data)
			if err != nil {
				return nil, err
			}
			sockets = append(sockets, socket)
		}
	}
}

func parseTCPSocket(data []byte) (tcpSocket, error) {
	var m diagMessage
	n, err := binary.Decode(data, binary.NativeEndian, &m)
	if err != nil {
		return tcpSocket{}, err
	}
	host, port := netip.AddrFrom4([4]byte(m.ID.Local[:4])), binary.BigEndian.Uint16(m.ID.LocalPort[:])
	socket := tcpSocket{local: netip.AddrPortFrom(host, port), inode: m.Inode}
	for attributes := data[n:]; len(attributes) >= unix.SizeofNlAttr; {
		length, kind := int(binary.NativeEndian.Uint16(attributes)), binary.NativeEndian.Uint16(attributes[2:])
		if kind == diagMemoryInfo {
			values := attributes[unix.SizeofNlAttr:]
			value := func(i int) int64 { return int64(int32(binary.NativeEndian.Uint32(values[4*i:]))) }
			socket.receiveBytes = value(unix.SK_MEMINFO_RMEM_ALLOC) + value(unix.SK_MEMINFO_FWD_ALLOC)
			socket.sendBytes = value(unix.SK_MEMINFO_WMEM_QUEUED)
			break
		}
		attributes = attributes[(length+unix.NLA_ALIGNTO-1)&^(unix.NLA_ALIGNTO-1):]
	}
	return socket, nil
}
