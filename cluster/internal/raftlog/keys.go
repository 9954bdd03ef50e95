package raftlog

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// An encrypted entry has its cipher's header before its own extensions, and the ciphertext as its data. The checksum
// covers both. The ciphertext is bound to index, term, type and extensions.
//
// Under keysName, META lists the keys that entries were written with, so that a start knows them without reading the
// log.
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

// keysInFiles returns the keys of list whose entries may still be in a file, even if the entries were deleted.
func keysInFiles(dir string, list []keyUse) []keyUse {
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
	for _, use := range keysInFiles(dir, list) {
		if err := keys.Check(use.Key); err != nil {
			return fmt.Errorf("%s: %w", dir, err)
		}
	}
	return nil
}

// KeysInUse returns the keys of the log's files, the newest last. The zero ID stands for entries without encryption.
func (l *Log) KeysInUse() (ids []keyring.ID) {
	list, _ := readKeys(l.wal.Get) // it fails only after Close
	for _, use := range keysInFiles(l.options.Dir, list) {
		ids = append(ids, use.Key)
	}
	return ids
}

// useCurrentKey makes l.encrypter a cipher of the current key. A new key is recorded in META before any entry uses it.
func (l *Log) useCurrentKey() error {
	if l.hasEncrypter && l.encrypter.Key() == l.options.Keys.Current() && !l.encrypter.Spent() {
		return nil
	}

	l.encrypter = l.options.Keys.NewCipher()
	l.hasEncrypter = true

	list, err := readKeys(l.wal.Get)
	if err != nil || list[len(list)-1].Key == l.encrypter.Key() {
		return err
	}
	if list[len(list)-1].Last, err = l.wal.LastIndex(); err != nil {
		return err
	}

	text, err := json.Marshal(keysInFiles(l.options.Dir, append(list, keyUse{Key: l.encrypter.Key()})))
	if err != nil {
		return err
	}
	return l.wal.Set([]byte(keysName), text)
}

// encrypt returns an entry under the current key, or the entry itself if there is none. It overwrites *buffer with the
// ciphertext.
func (l *Log) encrypt(log *raft.Log, buffer *[]byte) *raft.Log {
	if l.encrypter == nil {
		return log
	}

	header := l.encrypter.Header()
	*buffer = l.encrypter.Seal((*buffer)[:0], log.Data, associatedData(log))

	encrypted := *log // a copy, because raft still uses the plain entry
	encrypted.Extensions = slices.Concat(header[:], log.Extensions)
	encrypted.Data = *buffer
	return &encrypted
}

// decrypt restores an entry whose checksum is right. An error wraps keyring.ErrNoKey or ErrCorrupt.
func (l *Log) decrypt(log *raft.Log) (err error) {
	header, own, ok := keyring.CutHeader(log.Extensions)
	if !ok {
		return nil
	}

	// Consecutive entries mostly share a cipher, so the last one is cached.
	c := l.decrypter.Load()
	if c == nil || c.Header() != header {
		if c, err = l.options.Keys.Cipher(header); err != nil {
			return err
		}
		l.decrypter.Store(c)
	}

	log.Extensions = own
	if len(own) == 0 {
		log.Extensions = nil
	}
	if log.Data, err = c.Open(log.Data[:0], log.Data, associatedData(log)); err != nil {
		return fmt.Errorf("%w: entry %d: %w", ErrCorrupt, log.Index, err)
	}
	return nil
}

// associatedData returns the fields to which an entry's ciphertext is bound, so that it cannot be moved to another
// entry.
func associatedData(l *raft.Log) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 24), l.Index)
	return append(append(binary.BigEndian.AppendUint64(b, l.Term), byte(l.Type)), l.Extensions...)
}
