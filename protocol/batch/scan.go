package batch

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/guard"
)

// Flags tell readers what a batch contains, so that they need not decode its records.
type Flags uint8

// Flags. All others are invalid until a version defines them.
const (
	HasKeys Flags = 1 << iota
	HasTTL
	SameTTL // the blob came compressed, and all its records have the minimum time to live
	// Void marks offsets that never had a committed record: the end of a transaction, or an aborted batch. They are all
	// in Meta.Removed. Scan never sets it.
	Void
	// HasEventTime says that a record has an event time, and that the header has MaxEventMs. The broker clears it in a
	// topic with the setting append_time.
	HasEventTime
	LacksEventTime // with HasEventTime: another record has none
)

// KnownFlags are the flags of this version.
const KnownFlags = HasKeys | HasTTL | SameTTL | Void | HasEventTime | LacksEventTime

// Info is the result of Scan.
type Info struct {
	Count    uint32
	Flags    Flags
	MinTTLMs uint64 // the shortest time to live; 0 if no record has one
	Keys     uint32 // how many records have a key; commands do not carry this

	MaxEventMs int64 // with HasEventTime: the latest event time
}

// Scan validates a blob from a client, plain or compressed: complete records within lim, and headers with valid names.
// The limits apply to the unpacked records. The error is a *LimitError or *FormatError. For a valid plain blob it
// allocates nothing.
func Scan(blob []byte, lim Limits) (Info, error) {
	switch size := UnpackedLen(blob); {
	case size == 0:
		return Info{}, &FormatError{"the blob has no record", codec.ErrShort}
	case size > lim.Bytes:
		return Info{}, &LimitError{"batch bytes", size, lim.Bytes}
	case IsCompressed(blob):
		return scanCompressed(blob, &lim)
	}
	return scanPlain(blob, &lim)
}

// guardRecords runs a decoder of a client's records, and turns its panic into a *FormatError.
func guardRecords(decode func() error) error {
	err := guard.Decode(guard.Records, decode)
	if guard.Panicked(err) {
		return &FormatError{"records", err}
	}
	return err
}

func scanPlain(blob []byte, lim *Limits) (info Info, err error) {
	err = guardRecords(func() error {
		info, err = scanRecords(blob, lim)
		return err
	})
	return info, err
}

func scanRecords(blob []byte, lim *Limits) (info Info, _ error) {
	c := codec.NewCursor(blob)
	for c.More() {
		if int(info.Count) == lim.Records {
			return info, &LimitError{"batch records", int(info.Count) + 1, lim.Records}
		}
		if err := info.scanRecord(&c, lim); err != nil {
			return info, err
		}
		info.Count++
	}
	return info, nil
}

// scanRecord checks the next record and adds it to info. It reads key, headers, body, time to live and event time in
// this order, without copying them.
func (info *Info) scanRecord(c *codec.Cursor, lim *Limits) error {
	start := c.Off()
	timed := beginRecord(c)
	if binOrNil(c) != nil {
		info.Flags |= HasKeys
		info.Keys++
	}

	if !c.Nil() {
		if err := scanHeaders(c, lim); err != nil {
			return err
		}
	}

	binOrNil(c) // the body may be any bytes
	if !c.Nil() {
		info.addTTL(c)
	}

	var eventMs int64
	if timed {
		eventMs = c.Int()
	}
	info.addEventTime(eventMs, timed)

	// The cursor keeps its first error, so one check covers all reads above.
	if err := c.Err(); err != nil {
		return &FormatError{fmt.Sprintf("record %d", info.Count), err}
	}
	if n := c.Off() - start; n > lim.RecordBytes {
		return &LimitError{"record bytes", n, lim.RecordBytes}
	}
	return lim.checkEventTime(eventMs)
}

// addTTL reads a time to live. 0 is invalid, because "none" is encoded as nil.
func (info *Info) addTTL(c *codec.Cursor) {
	ttl := c.UintMax(ttlMsMax)
	if ttl == 0 {
		c.Fail(codec.ErrRange)
		return
	}
	if info.MinTTLMs == 0 || ttl < info.MinTTLMs {
		info.MinTTLMs = ttl
	}
	info.Flags |= HasTTL
}

// scanHeaders checks a record's headers.
func scanHeaders(c *codec.Cursor, lim *Limits) error {
	n := beginHeaders(c)
	if n > lim.Headers() {
		return &LimitError{"headers", n, lim.Headers()}
	}

	for range n {
		name := c.Str(lim.Bytes)
		if isReserved(name) {
			return reservedError(string(name))
		}
		binOrNil(c)
	}
	return nil
}
