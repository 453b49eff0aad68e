package pump

import (
	"context"
	"errors"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/slot"
)

// The WAL has each row with the column names of its time, and a relay reads it with one mapping, which must also fit
// the table as it is now. So rows under two names of a column take two runs.

// withColumnFix adds the code and the fix for a row that lacks a column to the error of a table, unless it has its own.
// The fix assumes that the table has the column: see followRenamedColumn.
func withColumnFix(err error, cfg slot.Config) error {
	if _, explained := errors.AsType[*finding.Error](err); explained {
		return err
	}
	const steps = "if the column had another name when the row was written, these steps lose no event, but inserts can fail until step 3:\n" +
		"1. rename the column to the name that it has in the row\n" +
		"2. run one relay with that name in --column (relay status then prints the command), until it exits or has caught up\n" +
		"3. give the column its present name again, and start the relays with that name in --column\n" +
		"or, only if the table keeps its rows:\n"
	repair := human.Commented(cfg.Command("relay repair"), human.DropsSlot)
	return &finding.Error{Code: finding.ColumnMissing, Err: err, Fix: steps + repair}
}

// followRenamedColumn gives the error of a row that lacks a column the fix of a new inspection, if the table lacks the
// column, too. The leader has then met the first row after a rename, and only needs the new name.
func (p *Pump) followRenamedColumn(ctx context.Context, err error) {
	halt, is := errors.AsType[*finding.Error](err)
	if !is || halt.Code != finding.ColumnMissing {
		return
	}
	state, err := p.inspect(context.WithoutCancel(ctx))
	if err != nil {
		halt.Fix = p.cfg.Slot.Command("relay status") + "  # prints the fix, if the table lacks the column; otherwise:\n" + halt.Fix
		return
	}
	for _, f := range state.JudgeOutbox(p.cfg.Slot) {
		if f.Code == finding.ColumnMissing {
			halt.Fix = f.Fix
			return
		}
	}
}
