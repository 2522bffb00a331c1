// Runs Lua code while its work is counted (see meter.h), and aborts it when its budget is spent.
// meter.rs has the Rust bindings; this part is in C because it needs `setjmp`. build.rs includes
// meter.h before this file.

struct job {
  // Deducts the pending cost from the script's budget. Returns false if the script must be aborted.
  bool (*charge)(void *);
  void *charge_context;
  jmp_buf abort_point;
};

// The cost that has been counted, but not yet charged.
_Thread_local size_t eraft_meter_pending;
static _Thread_local struct job *current;

size_t eraft_meter_take(void) {
  size_t cost = eraft_meter_pending;
  eraft_meter_pending = 0;
  return cost;
}

// Charges the pending cost, and jumps out of the running job if the script must be aborted.
void eraft_meter_settle(void) {
  if (current && !current->charge(current->charge_context)) _longjmp(current->abort_point, 1);
}

void eraft_meter_run(void (*work)(void *), void *work_context, bool (*charge)(void *), void *charge_context) {
  struct job job = {.charge = charge, .charge_context = charge_context};
  eraft_meter_pending = 0;
  current = &job;
  // Other code in the process may have changed the locale, or this thread's rounding of numbers.
  // The C libraries return a static object for the "C" locale, so creating it cannot fail.
  locale_t c_locale = newlocale(LC_ALL_MASK, "C", (locale_t)0);
  locale_t previous_locale = uselocale(c_locale);
  fenv_t previous_environment;
  fegetenv(&previous_environment);
  fesetenv(FE_DFL_ENV);
  if (!_setjmp(job.abort_point)) work(work_context);
  fesetenv(&previous_environment);
  uselocale(previous_locale);
  freelocale(c_locale);
  current = NULL;
}
