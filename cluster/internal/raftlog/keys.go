package raftlog

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/internal/keyring"
)

// An encrypted entry has its cipher's header before its own extensions, and a message as its data. The checksum covers
// both. The message is bound to index, term, type and extensions.
//
// META lists the keys that entries were written with, so that a start knows them without reading the log.
const keysName = "EncryptionKeys"

// keyUse is one element of that list. The last one is the key of the newest entries, and has no end.
type keyUse struct {
	Key  keyring.ID
	Last uint64 `json:",omitempty"` // the end of the log when the next key took over
}

// readKeys reads the list. A log without one is not encrypted.
func readKeys(get func([]byte) ([]byte, error)) (list []keyUse, err error) {
	text, err := get([]byte(keysName))
	if err == nil && len(text) > 0 {
		err = json.Unmarshal(text, &list)
	}
	if len(list) == 0 {
		list = []keyUse{{}}
	}
	return list, err
}

// inFiles returns the elements whose entries may still be in a file, even if they were deleted.
func inFiles(dir string, list []keyUse) []keyUse {
	first := firstWithin(dir, math.MaxInt64)
	for len(list) > 1 && list[0].Last < max(first, 1) {
		list = list[1:]
	}
	return list
}

// CheckKeys returns an error that wraps keyring.ErrNoKey if the log in a folder needs a key that the ring lacks. It
// changes nothing, and leaves all other faults to Open.
func CheckKeys(dir string, keys *keyring.Ring) error {
	meta := &MetaStore{readOnly: true}
	_, _ = meta.Load(dir)
	list, _ := readKeys(meta.GetStable)
	for _, use := range inFiles(dir, list) {
		if err := keys.Check(use.Key); err != nil {
			return fmt.Errorf("%s: %w", dir, err)
		}
	}
	return nil
}

// KeysInUse returns the keys of the log's files, the newest last. The zero ID stands for entries without encryption.
func (l *Log) KeysInUse() (ids []keyring.ID) {
	list, _ := readKeys(l.wal.Get) // it fails only after Close
	for _, use := range inFiles(l.options.Dir, list) {
		ids = append(ids, use.Key)
	}
	return ids
}

// useCurrentKey makes s.sealer a cipher of the current key. If that is a new one, it stores the list first.
func (l *Log) useCurrentKey() error {
	if l.hasSealer && l.sealer.Key() == l.options.Keys.Current() && !l.sealer.Spent() {
		return nil
	}

	l.sealer = l.options.Keys.NewCipher()
	l.hasSealer = true
	list, err := readKeys(l.wal.Get)
	if err != nil || list[len(list)-1].Key == l.sealer.Key() {
		return err
	}
	if list[len(list)-1].Last, err = l.wal.LastIndex(); err != nil {
		return err
	}

	text, err := json.Marshal(inFiles(l.options.Dir, append(list, keyUse{Key: l.sealer.Key()})))
	if err != nil {
		return err
	}
	return l.wal.Set([]byte(keysName), text)
}

var messages = sync.Pool{New: func() any { return new([]byte) }}

// appendEntries writes entries with the current key and their checksums.
func (l *Log) appendEntries(ls []*raft.Log) error {
	if err := l.useCurrentKey(); err != nil {
		return err
	}

	memory := messages.Get().(*[]byte) // raft-wal copies the entries
	defer messages.Put(memory)

	*memory = (*memory)[:0]
	toDisk := make([]*raft.Log, len(ls))
	for i, log := range ls {
		if l.sealer != nil {
			sealed := *log
			header := l.sealer.Header()
			start := len(*memory)
			*memory = l.sealer.Seal(*memory, log.Data, place(log))
			sealed.Extensions, sealed.Data = slices.Concat(header[:], log.Extensions), (*memory)[start:]
			log = &sealed
		}
		toDisk[i] = WithChecksum(log)
	}

	return l.wal.StoreLogs(toDisk)
}

// decrypt restores an entry whose checksum is right. An error wraps keyring.ErrNoKey or ErrCorrupt.
func (l *Log) decrypt(log *raft.Log) (err error) {
	header, own, ok := keyring.CutHeader(log.Extensions)
	if !ok {
		return nil
	}

	c := l.opener.Load()
	if c == nil || c.Header() != header {
		if c, err = l.options.Keys.Cipher(header); err != nil {
			return err
		}
		l.opener.Store(c)
	}

	log.Extensions = own
	if len(own) == 0 {
		log.Extensions = nil
	}
	if log.Data, err = c.Open(log.Data[:0], log.Data, place(log)); err != nil {
		return fmt.Errorf("%w: entry %d: %w", ErrCorrupt, log.Index, err)
	}
	return nil
}

// place returns everything that matters in an entry, except its data.
func place(l *raft.Log) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 24), l.Index)
	return append(append(binary.BigEndian.AppendUint64(b, l.Term), byte(l.Type)), l.Extensions...)
}
