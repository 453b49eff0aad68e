package app

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/workflow"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/retention"
)

func (a *app) outboxCommand() *cli.Command {
	payload := newSetting("payload-type", outbox.DefaultPayloadType,
		"`type` of the payload column: "+strings.Join(outbox.PayloadTypes(), ", "))
	payload.choices = outbox.PayloadTypes()
	partition := newSetting("partition-by", "",
		"`day`: a partition for each day of created_at, so that old rows can be dropped at once. "+
			"The table then cannot enforce unique ids")
	partition.choices = []string{"day"}
	partition.optional = true
	message := newSetting("message-bytes", "32MiB",
		"maximum message `size` in NATS (the smaller of max_payload and the stream's max_msg_size): "+
			"a CHECK constraint rejects larger payloads")
	function := newCheckFunction()
	ordered := newOrderedIDs()
	consumers := newSwitch("inbox", "print the consumers' inbox tables instead")
	return a.family(
		"outbox", "manage the outbox table",
		a.command("create", "create the outbox table and its next partitions, unless they exist",
			groupPostgres|groupTable|groupSubject|groupOutput,
			[]*setting{payload, partition, message, function, ordered}, func(*common) work {
				opts := a.ddlOptions(payload, partition, message, function, ordered)
				return func(ctx context.Context, c common) error {
					return c.eachTable(func(c common) error { return a.outboxCreate(ctx, c, forSubject(opts, c)) })
				}
			}),
		a.command("ddl", "print the SQL that creates the outbox table; needs no connection", groupTable|groupSubject|groupOutput,
			[]*setting{payload, partition, message, function, ordered, consumers}, func(*common) work {
				opts := a.ddlOptions(payload, partition, message, function, ordered)
				if a.reader.flag(consumers) {
					return func(_ context.Context, c common) error { return a.printDDL(c, inbox.DDL()) }
				}
				return func(_ context.Context, c common) error {
					return c.eachTable(func(c common) error { return a.outboxDDL(c, forSubject(opts, c)) })
				}
			}),
		a.pruneCommand(),
	)
}

func newCheckFunction() *setting {
	return newSwitch("check-function", "have the table's constraint call a function: an insert costs less and its error names the rule, "+
		"but schema tools must copy the function, too").forAnyCommand()
}

func newOrderedIDs() *setting {
	return newSwitch("ordered-ids", "let the id of a new table default to a UUID of version 7: a large table writes far less WAL, "+
		"and the id shows its time").forAnyCommand()
}

// eachTable calls create for each configured table, with that table in c.Slot.Table. It refuses a pattern such as
// *.outbox, which has no schema to create the table in.
func (c common) eachTable(create func(common) error) error {
	for _, table := range c.Slot.Tables {
		c.Slot.Table = table
		if table.Schema == "" {
			return usage([]complaint{{key: "--table", value: table.String(), text: "want the name of one table to create"}})
		}
		if err := create(c); err != nil {
			return err
		}
	}
	return nil
}

func (a *app) ddlOptions(payload, partition, message, function, ordered *setting) outbox.DDLOptions {
	return outbox.DDLOptions{
		PayloadType:    a.reader.oneOf(payload),
		Check:          outbox.CheckOptions{MessageBytes: int(a.reader.bytes(message, 1024))},
		PartitionByDay: a.reader.oneOf(partition) == "day",
		CheckFunction:  a.reader.flag(function),
		OrderedIDs:     a.reader.flag(ordered),
	}
}

func forSubject(opts outbox.DDLOptions, c common) outbox.DDLOptions {
	opts.Check.Layout = outbox.Layout{Subject: c.Subject}
	return opts
}

func (a *app) outboxCreate(ctx context.Context, c common, opts outbox.DDLOptions) error {
	made, err := c.pipeline().CreateTable(ctx, c.Slot.Table, opts)
	if err != nil {
		return err
	}
	return a.printTable(c, made)
}

// createdTable is the output of outbox create. Its keys are stable.
type createdTable struct {
	Table      string   `json:"table"`
	Created    bool     `json:"created"`    // false if it existed
	Partitions []string `json:"partitions"` // those that this command created
}

func (a *app) printTable(c common, made workflow.Table) (err error) {
	if c.json {
		return human.PrintJSON(a.stdout, createdTable{made.Name.String(), !made.Existed, append([]string{}, made.Partitions...)})
	}
	if made.Existed {
		return a.printf("table %s exists on %s and can be an outbox\n%s", made.Name, c.Where(),
			partitionsMade(made.Partitions))
	}
	return a.printf("table %s created on %s\n%s%s", made.Name, c.Where(),
		partitionsMade(made.Partitions), c.next("relay setup  # makes stream, publication and slot"))
}

func partitionsMade(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("  %s made, %s to %s; a row of another day is refused; relay run makes those of the days to come\n",
		human.Plural(len(names), "partition", "partitions"), names[0], names[len(names)-1])
}

// outboxDDL prints the SQL for one table, and for a partitioned one also the partitions of today and the next days.
func (a *app) outboxDDL(c common, opts outbox.DDLOptions) error {
	ddl, err := outbox.DDL(c.Slot.Table, opts)
	if err != nil {
		return err
	}
	if opts.PartitionByDay {
		for day := range retention.AheadDays + 1 {
			statements, err := outbox.PartitionDDL(c.Slot.Table, time.Now().UTC().AddDate(0, 0, day))
			if err != nil {
				return &finding.Error{Err: err, Fix: "choose a shorter name with --table"}
			}
			ddl += strings.Join(statements, ";\n") + ";\n"
		}
	}
	return a.printDDL(c, ddl)
}

// printedDDL is the output of outbox ddl. Its keys are stable.
type printedDDL struct {
	DDL string `json:"ddl"`
}

func (a *app) printDDL(c common, ddl string) error {
	if c.json {
		return human.PrintJSON(a.stdout, printedDDL{ddl})
	}
	_, err := fmt.Fprint(a.stdout, ddl)
	return err
}
