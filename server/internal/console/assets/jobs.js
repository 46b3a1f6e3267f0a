// Jobs: changes of the cluster that take many steps.

import { badge, card, empty, html, meter, patch, withCode } from './dom.js';
import { bytes, duration, integer } from './format.js';

const tones = { running: 'good', done: 'neutral', cancelling: 'warning', failed: 'critical' };

// share is how far a job has come, by the finest measure that it has.
function share(job) {
  const [done, total] = [[job.bytesDone, job.bytesTotal], [job.slotsDone, job.slotsTotal],
    [job.replicasDone, job.replicasTotal]].find(([, total]) => total > 0) ?? [0, 1];
  return done / total;
}

export const jobList = (jobs, now) => html('ul', { class: 'jobs' }, jobs.map(job => {
  const state = job.state.replace('JOB_STATE_', '').toLowerCase(), finished = job.finishedMs > 0;
  const facts = [
    job.slotsTotal > 0 && `${integer(job.slotsDone)} of ${integer(job.slotsTotal)} slots`,
    job.replicasTotal > 0 && `${job.replicasDone} of ${job.replicasTotal} replicas`,
    job.bytesTotal > 0 && `${bytes(job.bytesDone)} of ${bytes(job.bytesTotal)}`,
    job.bytesPerSecond > 0 && `${bytes(job.bytesPerSecond)}/s`,
    finished ? `took ${duration(job.finishedMs - job.startedMs)}, ended ${duration(now - job.finishedMs)} ago`
      : `started ${duration(now - job.startedMs)} ago`,
    !finished && job.leftMs && `about ${duration(job.leftMs)} left`,
    job.waiting && `waiting: ${job.waiting}`,
    job.error];
  return html('li', {},
    html('div', { class: 'job-head' }, html('b', {}, job.description), html('small', {}, `job ${job.id}`),
      badge(tones[state] ?? 'neutral', state),
      !finished && html('span', { class: 'aside' }, `${Math.floor(share(job) * 100)} %`)),
    !finished && meter(share(job), job.description),
    html('p', { class: 'note' }, facts.filter(Boolean).join(' · ')));
}));

export function jobsPage() {
  const body = html('div', { class: 'stack' });
  return {
    body,
    update({ cluster: { status, finishedJobs, time } }) {
      const balancer = status.balancing && `The balancer is ${status.balancing.balancer ? 'on' : 'off'}`;
      patch(body,
        card('Running', balancer, status.jobs.length ? jobList(status.jobs, time) :
          empty(withCode('No job is running. Commands such as `ostraka cluster reshard` start one.'))),
        card('Finished', null, finishedJobs.length ? jobList(finishedJobs.toReversed(), time) :
          empty('No job has finished yet.')));
    },
  };
}
