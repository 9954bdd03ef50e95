package serve

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// ProfileEnv is the environment variable with the folder for a broker's profiles, which it writes when it stops. There
// is no key in the configuration, and no request for it over the network.
const ProfileEnv = "WAXWING_PROFILE_DIR"

// Sampling: one in mutexFraction lock waits, and one blocking event per blockRate nanoseconds.
const (
	mutexFraction = 10
	blockRate     = 10_000
)

// Profiles are the running profiles of this process. A nil pointer is valid, and means that profiling is off.
type Profiles struct {
	name string // path of every file, without the extension
	cpu  *os.File
}

// BeginProfiles starts profiling. The files are dir/NAME.cpu.pprof and so on. If dir is empty, it returns nil.
func BeginProfiles(dir, name string) (_ *Profiles, err error) {
	if dir == "" {
		return nil, nil
	}
	if err := safefile.MkdirAll(dir, 0o700); err != nil {
		return nil, cli.UsageError("profile directory: %w", err)
	}

	p := &Profiles{name: filepath.Join(dir, name)}
	if p.cpu, err = safefile.Create(p.file("cpu")); err != nil {
		return nil, cli.UsageError("profile directory: %w", err)
	}
	if err := pprof.StartCPUProfile(p.cpu); err != nil {
		return nil, errors.Join(fmt.Errorf("profile: %w", err), p.cpu.Close())
	}

	runtime.SetMutexProfileFraction(mutexFraction)
	runtime.SetBlockProfileRate(blockRate)
	return p, nil
}

func (p *Profiles) file(kind string) string { return p.name + "." + kind + ".pprof" }

// End stops profiling and writes the files.
func (p *Profiles) End() error {
	if p == nil {
		return nil
	}

	pprof.StopCPUProfile()
	runtime.SetMutexProfileFraction(0)
	runtime.SetBlockProfileRate(0)
	runtime.GC() // the heap profile shows the state after the last collection
	errs := []error{p.cpu.Close()}
	for _, kind := range []string{"allocs", "mutex", "block"} {
		errs = append(errs, p.write(kind))
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("profile: %w", err)
	}
	return nil
}

// write writes a profile that the runtime keeps. allocs also contains the memory in use.
func (p *Profiles) write(kind string) error {
	f, err := safefile.Create(p.file(kind))
	if err != nil {
		return err
	}
	return errors.Join(pprof.Lookup(kind).WriteTo(f, 0), f.Close())
}
