# Gives each node of docker-compose.yml a volume for its journal (docs/operations/hardware.md#a-volume-for-the-journal):
#
#     JOURNAL_1=/mnt/journal-1 JOURNAL_2=/mnt/journal-2 JOURNAL_3=/mnt/journal-3 \
#         ./up.sh -f docker-compose.yml -f docker-compose.journal.yml
#
# Each path must be writable for user 10001, and adds throughput only if it is on another device than Docker's volumes.
# Without the variables, the journals get named volumes.

x-journal: &journal
  KAFKA_OTTLA_JOURNAL_DIR: /var/lib/ottla-journal

services:
  broker-1:
    environment: *journal
    volumes: ["${JOURNAL_1:-journal-1}:/var/lib/ottla-journal"]
  broker-2:
    environment: *journal
    volumes: ["${JOURNAL_2:-journal-2}:/var/lib/ottla-journal"]
  broker-3:
    environment: *journal
    volumes: ["${JOURNAL_3:-journal-3}:/var/lib/ottla-journal"]

volumes:
  journal-1:
  journal-2:
  journal-3:
