package state

import "github.com/waxwing-mq/waxwing/internal/btree"

// importView is the part of a View that has the imports of topics.
type importView struct {
	imports   imports
	positions btree.Tree[string, *StagePositions] // by import and number
}

func (v *importView) freeze() {
	v.imports.freeze()
	btree.Freeze(&v.positions)
}

// importMachine applies the commands that change an importView, and restores it from a checkpoint.
type importMachine struct {
	*importView
	m *Machine
}

func (*importMachine) in(m *Machine) *importMachine { return &m.imports }
