package tlstrace

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net/netip"
	"slices"
	"time"
)

// Blocks of a pcapng file (https://www.ietf.org/archive/id/draft-ietf-opsawg-pcapng-03.html).
const (
	blockSection   = 0x0a0d0d0a
	blockInterface = 1
	blockPacket    = 6
	blockSecrets   = 0x0a

	byteOrderMagic = 0x1a2b3c4d
	linkRawIP      = 101
	secretsTLS     = 0x544c534b

	packetBytesMax = 32 << 10 // the most data in one TCP segment
)

// TCP flags.
const (
	tcpFIN = 1
	tcpSYN = 2
	tcpPSH = 8
	tcpACK = 16
)

// WritePcap writes the capture with its secrets as a pcapng file. Wireshark and tshark decrypt it without further
// settings. The TCP packets around the data are made up.
func (c *Capture) WritePcap(w io.Writer) error {
	if len(c.Segments) == 0 {
		return errors.New("write pcap: nothing was recorded")
	}

	p := &pcapWriter{client: c.Client, server: c.Server}
	p.block(blockSection, binary.LittleEndian.AppendUint64(words(byteOrderMagic, 1), ^uint64(0))) // version 1.0
	p.block(blockInterface, words(linkRawIP, 0))
	secrets := c.Secrets.Log()
	p.block(blockSecrets, append(words(secretsTLS, uint32(len(secrets))), secrets...))

	// Only the data was recorded, so invent the TCP handshake before it and the FIN after it.
	began := c.Segments[0].At
	ended := c.Segments[len(c.Segments)-1].At
	p.packet(began, true, tcpSYN, nil)
	p.packet(began, false, tcpSYN|tcpACK, nil)
	p.packet(began, true, tcpACK, nil)

	for i := range c.Segments {
		segment := &c.Segments[i]
		for data := range slices.Chunk(segment.Data, packetBytesMax) {
			p.packet(segment.At, segment.FromClient, tcpPSH|tcpACK, data)
		}
	}

	p.packet(ended, true, tcpFIN|tcpACK, nil)
	_, err := w.Write(p.buf.Bytes())
	return err
}

// pcapWriter builds a file in memory.
type pcapWriter struct {
	buf            bytes.Buffer
	client, server netip.AddrPort
	sequence       [2]uint32 // the next TCP sequence numbers of the server (0) and of the client (1)
}

func words(list ...uint32) (b []byte) {
	for _, n := range list {
		b = binary.LittleEndian.AppendUint32(b, n)
	}
	return b
}

// block appends a block, padded to 32 bits.
func (p *pcapWriter) block(kind uint32, body []byte) {
	body = append(body, make([]byte, -len(body)&3)...)
	size := uint32(len(body) + 12) // with the type, and the size before and after the body
	p.buf.Write(words(kind, size))
	p.buf.Write(body)
	p.buf.Write(words(size))
}

// packet appends an IP packet with a TCP segment.
func (p *pcapWriter) packet(at time.Time, fromClient bool, flags byte, data []byte) {
	from := p.server
	to := p.client
	side := 0
	if fromClient {
		from = p.client
		to = p.server
		side = 1
	}

	tcp := binary.BigEndian.AppendUint16(nil, from.Port())
	tcp = binary.BigEndian.AppendUint16(tcp, to.Port())
	tcp = binary.BigEndian.AppendUint32(tcp, p.sequence[side])
	ack := p.sequence[1-side]
	if flags&tcpACK == 0 {
		ack = 0
	}

	tcp = binary.BigEndian.AppendUint32(tcp, ack)
	tcp = append(tcp, 5<<4, flags, 0xff, 0xff, 0, 0, 0, 0) // header of 5 words, flags, largest window, no checksum
	tcp = append(tcp, data...)

	// SYN and FIN each use up a sequence number, like a byte of data.
	p.sequence[side] += uint32(len(data))
	if flags&(tcpSYN|tcpFIN) != 0 {
		p.sequence[side]++
	}

	packet := append(ipHeader(from.Addr().Unmap(), to.Addr().Unmap(), len(tcp)), tcp...)
	micros := uint64(at.UnixMicro())

	// The block begins with the interface, the time in two halves, and the captured and the original length.
	head := words(0, uint32(micros>>32), uint32(micros), uint32(len(packet)), uint32(len(packet)))
	p.block(blockPacket, append(head, packet...))
}

// ipHeader makes the header of IPv4 or IPv6 before TCP.
func ipHeader(from, to netip.Addr, size int) []byte {
	const protocolTCP = 6
	if from.Is6() || to.Is6() {
		h := binary.BigEndian.AppendUint16([]byte{6 << 4, 0, 0, 0}, uint16(size))
		source := from.As16()
		target := to.As16()
		return append(append(append(h, protocolTCP, 64), source[:]...), target[:]...)
	}

	h := binary.BigEndian.AppendUint16([]byte{4<<4 | 5, 0}, uint16(20+size))
	source := from.As4()
	target := to.As4()
	h = append(h, 0, 0, 0, 0, 64, protocolTCP, 0, 0)
	return append(append(h, source[:]...), target[:]...)
}
