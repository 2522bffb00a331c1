// The part of meter.rs that needs `setjmp`. build.rs includes meter.h before this file too.

struct job {
  bool (*charge)(void *);
  void *charge_context;
  jmp_buf abort_point;
};

_Thread_local size_t eraft_meter_pending;
static _Thread_local struct job *current;

size_t eraft_meter_take(void) {
  size_t cost = eraft_meter_pending;
  eraft_meter_pending = 0;
  return cost;
}

void eraft_meter_settle(void) {
  if (current && !current->charge(current->charge_context)) _longjmp(current->abort_point, 1);
}

void eraft_meter_run(void (*work)(void *), void *work_context, bool (*charge)(void *), void *charge_context) {
  struct job job = {.charge = charge, .charge_context = charge_context};
  eraft_meter_pending = 0;
  current = &job;
  if (!_setjmp(job.abort_point)) work(work_context);
  current = NULL;
}
