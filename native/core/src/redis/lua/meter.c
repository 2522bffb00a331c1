// The part of meter.rs that needs `setjmp`. meter.h stands in front of this file, too.

struct job {
  bool (*pay)(void *);
  void *payer;
  jmp_buf end;
};

_Thread_local size_t eraft_meter_owed;
static _Thread_local struct job *current;

size_t eraft_meter_take(void) {
  size_t owed = eraft_meter_owed;
  eraft_meter_owed = 0;
  return owed;
}

void eraft_meter_settle(void) {
  if (current && !current->pay(current->payer)) _longjmp(current->end, 1);
}

void eraft_meter_run(void (*work)(void *), void *worker, bool (*pay)(void *), void *payer) {
  struct job job = {.pay = pay, .payer = payer};
  eraft_meter_owed = 0;
  current = &job;
  if (!_setjmp(job.end)) work(worker);
  current = NULL;
}
