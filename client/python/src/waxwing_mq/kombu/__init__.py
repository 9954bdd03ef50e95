"""A transport for kombu, and so for Celery. It needs the extra `celery`; docs/guides/celery.md is its guide.

    broker_transport = "waxwing_mq.kombu:Transport"
    broker_url = "waxwing://node1:7420;waxwing://node2:7420"

Once this package is imported, kombu also knows the scheme `waxwing://` by itself.
"""

from celery.signals import beat_init, task_received, worker_init, worker_process_init, worker_ready
from kombu.transport import TRANSPORT_ALIASES

from ._guard import guard_request
from ._patience import note_beat, note_worker
from ._stalls import share_stalls
from ._transport import Transport, check_consumer

__all__ = ["Transport"]

TRANSPORT_ALIASES["waxwing"] = "waxwing_mq.kombu:Transport"
task_received.connect(guard_request)
worker_init.connect(note_worker)
worker_init.connect(share_stalls)
worker_process_init.connect(note_worker)
worker_ready.connect(note_worker)
worker_ready.connect(check_consumer)
beat_init.connect(note_beat)
