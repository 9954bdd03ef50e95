package cli

import (
	"context"
	"errors"
	"slices"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Deletion is a change that may delete records.
type Deletion struct {
	Question string

	// Tunes says that the change only alters settings. It then needs a confirmation only if it deletes records at once,
	// or if it has a warning and a person can answer.
	Tunes bool

	Preview func(context.Context) (client.TopicLoss, error)
	Do      func(ctx context.Context, confirmed client.TopicLoss) error
}

// Delete shows the preview of a change, asks, and makes the change.
func (a *App) Delete(ctx context.Context, d *Deletion) error {
	loss, err := d.Preview(ctx)
	if err != nil {
		return err
	}
	if err := a.confirmLoss(d, loss); err != nil {
		return err
	}

	return a.DeleteConfirmed(ctx, d, loss)
}

// DeleteConfirmed makes a change whose preview was confirmed. It asks again while the change would take more.
func (a *App) DeleteConfirmed(ctx context.Context, d *Deletion, loss client.TopicLoss) error {
	// -y confirms any amount, so that a script can remove a topic that still gets records.
	if a.Flags.yes {
		loss.Confirm = ""
		return d.Do(ctx, loss)
	}

	for {
		refusal := d.Do(ctx, loss)
		if !errors.Is(refusal, client.ErrConflict) {
			return refusal
		}

		// With an unchanged preview, the conflict has another cause.
		next, err := d.Preview(ctx)
		if err != nil || !d.hasChanged(loss, next) {
			return refusal
		}

		a.Warnf("%v; -y confirms any amount", refusal)
		loss = next
		if err := a.confirmLoss(d, loss); err != nil {
			return err
		}
	}
}

// hasChanged compares two previews. Only the token shows that a group was replaced. But the token of a change of
// settings has a time, so there the lines decide.
func (d *Deletion) hasChanged(before, after client.TopicLoss) bool {
	if d.Tunes && before.Incarnation != 0 {
		return before.Incarnation != after.Incarnation || !slices.Equal(before.Lines, after.Lines)
	}
	return before.Confirm != after.Confirm
}

func (a *App) confirmLoss(d *Deletion, loss client.TopicLoss) error {
	a.ShowPreview(loss.Lines)
	if d.Tunes && !a.MustConfirm(loss) {
		return nil
	}
	return a.Confirm(d.Question)
}

// MustConfirm reports whether a change of settings needs a confirmation.
func (a *App) MustConfirm(loss client.TopicLoss) bool {
	return loss.Deletes || len(loss.Lines) > 0 && !a.IsScript()
}

// ShowPreview prints the lines of a broker's preview. It also does that with -y, so the log of a script has them.
func (a *App) ShowPreview(lines []string) {
	for _, line := range lines {
		a.ShowStakes(Printable(line))
	}
}

// OrUnknownLoss passes on the result of a preview for a group. If the broker is too old for that preview, it assumes
// that jobs are deleted.
func OrUnknownLoss(loss client.TopicLoss, err error) (client.TopicLoss, error) {
	if !IsUnsupported(err) {
		return loss, err
	}

	const line = "The broker is too old to preview this. A queue may delete the records that the group has not finished."
	return client.TopicLoss{Lines: []string{line}, Deletes: true}, nil
}

// IsUnsupported reports whether the broker does not know a request, or one of its fields.
func IsUnsupported(err error) bool {
	refusal, ok := errors.AsType[*client.RejectedError](err)
	return ok && refusal.Code == protocol.CodeUnsupported
}
