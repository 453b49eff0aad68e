package integrations

import (
	"context"

	"gorm.io/gorm"

	"github.com/relay/relay/outbox"
)

// PlaceWithGORM writes an order and its event, with or without gorm.Config.PrepareStmt. The caller gives
// the order its UUID.
func PlaceWithGORM(ctx context.Context, db *gorm.DB, order *Order) error {
	return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		if err := tx.Create(order).Error; err != nil {
			return err
		}
		_, err := outbox.InsertTx(ctx, tx.Statement.ConnPool, placed(order.ID))
		return err
	})
}
