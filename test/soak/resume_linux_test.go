package soak

import (
	"bufio"
	"encoding/gob"
	"errors"
	"os"
	"path/filepath"
)

// pastFile is in the directory of a soak that has reached its end, and that another one can continue.
const pastFile = "past.gob"

// past is what the earlier soaks on the same data directories have seen.
type past struct {
	History *History
	Samples []sample
	Key     string // the current line of the key file
}

// takePast returns nil if there was no earlier soak. It removes the file, because that is outdated once a node starts.
func (s *site) takePast(dir string) *past {
	f, err := os.Open(filepath.Join(dir, pastFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	s.must(err)
	defer f.Close()

	p := new(past)
	s.must(gob.NewDecoder(f).Decode(p))
	s.must(os.Remove(f.Name()))
	return p
}

// savePast stores a history that has passed its check. One reader then stands for all.
func (s *site) savePast(h *History) {
	short := *h
	short.Follows = map[string]Logs{"all": h.agreed()}
	short.Excerpts = nil

	f, err := os.Create(s.File(pastFile))
	s.must(err)

	w := bufio.NewWriter(f)
	s.must(gob.NewEncoder(w).Encode(past{History: &short, Samples: s.samples, Key: s.key}))
	s.must(w.Flush())
	s.must(f.Close())
}
