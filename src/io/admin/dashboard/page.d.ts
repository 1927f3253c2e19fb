/** What page.js defines for the other scripts. */
declare const dashboard: {
  refresh(): Promise<void>;
  navigate(url: string): Promise<void>;
};
