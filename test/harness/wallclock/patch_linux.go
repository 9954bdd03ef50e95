package wallclock

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"slices"
)

const pageBytes = 4096

// These instructions end time.now in the runtime's time_linux_amd64.s. The first is just as long as a jump.
const (
	loadSeconds = "\x48\x8b\x44\x24\x10" // MOVQ 16(SP), AX
	loadRest    = "\x48\x8b\x7c\x24\x18" + "\x48\x8b\x0c\x24" + "\x48\x69\xc9\x00\xca\x9a\x3b"
)

// patch makes a program add the seconds in clockFile to its wall clock. It appends a segment of two pages:
//
//	| where clockFile is mapped | name of clockFile, new entry point, detour of time.now |
func patch(program []byte, clockFile string) ([]byte, error) {
	file, err := elf.NewFile(bytes.NewReader(program))
	if err != nil {
		return nil, err
	}

	text := file.Section(".text")
	instructions := program[text.Offset:][:text.Size]
	if bytes.Count(instructions, []byte(loadSeconds+loadRest)) != 1 {
		return nil, errors.New("time.now was not found; compare loadSeconds with the runtime of this version of Go")
	}
	found := bytes.Index(instructions, []byte(loadSeconds+loadRest))
	site := code{start: text.Addr + uint64(found)}

	var clock uint64
	for _, segment := range file.Progs {
		clock = max(clock, wholePages(segment.Vaddr+segment.Memsz))
	}

	added := code{start: clock, bytes: make([]byte, pageBytes)}
	name := added.next()
	added.emit(clockFile + "\x00")

	entry := added.next()
	added.mapFile(name, clock)
	added.refer("\xe9", file.Entry) // JMP

	site.refer("\xe9", added.next()) // JMP
	copy(instructions[found:], site.bytes)

	added.emit(loadSeconds)
	added.refer("\x48\x03\x05", clock) // ADDQ clock, AX
	added.refer("\xe9", site.next())   // JMP

	return appendSegment(program, added, entry)
}

// appendSegment adds code to a program, and makes it start at entry.
func appendSegment(program []byte, added code, entry uint64) ([]byte, error) {
	var header elf.Header64
	if _, err := binary.Decode(program, binary.LittleEndian, &header); err != nil {
		return nil, err
	}
	segments := make([]elf.Prog64, header.Phnum)
	if _, err := binary.Decode(program[header.Phoff:], binary.LittleEndian, segments); err != nil {
		return nil, err
	}

	// The table of segments cannot grow, so the note with the build ID makes room.
	note := slices.IndexFunc(segments, func(s elf.Prog64) bool { return s.Type == uint32(elf.PT_NOTE) })
	if note < 0 {
		return nil, errors.New("the program has no note segment; link it with a build ID")
	}

	offset := wholePages(uint64(len(program)))
	size := uint64(len(added.bytes))
	segments = slices.Delete(segments, note, note+1)
	segments = append(segments, elf.Prog64{Type: uint32(elf.PT_LOAD), Flags: uint32(elf.PF_R | elf.PF_X), Off: offset,
		Vaddr: added.start, Filesz: size, Memsz: size, Align: pageBytes})
	header.Entry = entry

	_, headerErr := binary.Encode(program, binary.LittleEndian, header)
	_, segmentsErr := binary.Encode(program[header.Phoff:], binary.LittleEndian, segments)
	padding := make([]byte, int(offset)-len(program))
	return slices.Concat(program, padding, added.bytes), errors.Join(headerErr, segmentsErr)
}

func wholePages(size uint64) uint64 { return (size + pageBytes - 1) / pageBytes * pageBytes }

// code is machine code that will be loaded at the address start.
type code struct {
	start uint64
	bytes []byte
}

// next returns the address of the next instruction.
func (c *code) next() uint64 { return c.start + uint64(len(c.bytes)) }

func (c *code) emit(instruction string) { c.bytes = append(c.bytes, instruction...) }

// refer emits an instruction that ends with the distance to an address.
func (c *code) refer(instruction string, address uint64) {
	c.emit(instruction)
	c.bytes = binary.LittleEndian.AppendUint32(c.bytes, uint32(address-c.next()-4))
}

// mapFile emits code that maps one page of a file at an address. If that fails, the program ends with SIGILL, so that
// it never runs with the real time unnoticed.
func (c *code) mapFile(name, address uint64) {
	c.emit("\x52") // PUSHQ DX, which holds an argument of the dynamic linker

	c.refer("\x48\x8d\x3d", name)          // LEAQ name, DI
	c.emit("\x31\xf6")                     // XORL SI, SI: O_RDONLY
	c.emit("\xb8\x02\x00\x00\x00\x0f\x05") // SYSCALL open

	c.emit("\x49\x89\xc0")                 // MOVQ AX, R8
	c.refer("\x48\x8d\x3d", address)       // LEAQ address, DI
	c.emit("\xbe\x00\x10\x00\x00")         // MOVL $pageBytes, SI
	c.emit("\xba\x01\x00\x00\x00")         // MOVL $PROT_READ, DX
	c.emit("\x41\xba\x11\x00\x00\x00")     // MOVL $(MAP_SHARED|MAP_FIXED), R10
	c.emit("\x4d\x31\xc9")                 // XORQ R9, R9
	c.emit("\xb8\x09\x00\x00\x00\x0f\x05") // SYSCALL mmap
	c.emit("\x48\x39\xf8\x74\x02\x0f\x0b") // UD2 unless AX equals DI

	c.emit("\x4c\x89\xc7")                 // MOVQ R8, DI
	c.emit("\xb8\x03\x00\x00\x00\x0f\x05") // SYSCALL close

	c.emit("\x5a") // POPQ DX
}
